-- What an operator is shown of some rows. Raw SQL can store an infinite time, which psycopg cannot load.
SELECT
    clock_timestamp() AT TIME ZONE 'UTC' AS clock,
    id, name, tenant, task, every, timezone, enabled, last_error, last_runs::text,
    left(cron, %(longest_cron)s + 1) AS cron,
    CASE WHEN isfinite(open_from) THEN open_from AT TIME ZONE 'UTC' END AS open_from,
    CASE WHEN isfinite(last_tick_at) THEN last_tick_at AT TIME ZONE 'UTC' END AS last_tick_at
FROM tenantfair_periodictask
WHERE id = ANY (%(ids)s::bigint[])
ORDER BY id
