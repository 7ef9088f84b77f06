-- Makes the next rows after the id `after` due if they sleep until a tick of another schedule than today's. Returns the
-- last id, or null if there were none.
WITH woken AS (
    UPDATE tenantfair_periodictask
    SET check_at = %(now)s
    WHERE id = ANY (ARRAY(
        SELECT id
        FROM tenantfair_periodictask
        WHERE id > %(after)s AND enabled AND check_at > %(now)s AND last_schedule IS DISTINCT FROM {{ periodic_schedule }}
        ORDER BY id
        LIMIT 1000
        FOR NO KEY UPDATE SKIP LOCKED
    ))
    RETURNING id
)
SELECT max(id) FROM woken
