-- Locks a batch of due rows. Other workers take the next ones.
SELECT
    id, task, cron, every, tenant, args::text, kwargs::text, timezone, missed,
    open_from AT TIME ZONE 'UTC' AS open_from,
    last_tick_at AT TIME ZONE 'UTC' AS last_tick_at
FROM tenantfair_periodictask
WHERE enabled AND check_at <= %(now)s
ORDER BY check_at
LIMIT %(batch)s
FOR NO KEY UPDATE SKIP LOCKED
