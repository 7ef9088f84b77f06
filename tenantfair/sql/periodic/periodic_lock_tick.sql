-- Locks the row of an entry. Returns none if another session has the lock.
SELECT last_tick_at AT TIME ZONE 'UTC' AS last_tick_at, progress::text AS progress, last_error
FROM tenantfair_periodictick
WHERE name = %(name)s
FOR NO KEY UPDATE SKIP LOCKED
