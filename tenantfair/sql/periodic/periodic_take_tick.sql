-- Records a tick of an entry. Returns no row if it or a later one is recorded, or another worker has the lock.
UPDATE tenantfair_periodictick
SET last_tick_at = %(tick)s
WHERE name = (
    SELECT name
    FROM tenantfair_periodictick
    WHERE name = %(name)s
        AND (last_tick_at IS NULL OR last_tick_at < %(tick)s)
    FOR NO KEY UPDATE SKIP LOCKED
)
RETURNING name
