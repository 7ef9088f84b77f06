-- Reads up to `share` due rows of each tenant, and passes over those that another session has locked.
SELECT due.*, part.scope_key IS NOT NULL AS is_known, num_nonnulls(part.moved_to, part.moving_from) > 0 AS is_held
FROM unnest(%(tenants)s::text[]) AS wanted (tenant)
CROSS JOIN LATERAL (
    SELECT
        id, xmin::text AS version, task, every, tenant, args::text, kwargs::text, timezone, missed, last_error,
        left(cron, %(longest_cron)s + 1) AS cron,
        last_schedule, {{ periodic_schedule }} AS schedule,
        open_from AT TIME ZONE 'UTC' AS open_from,
        found_at AT TIME ZONE 'UTC' AS found_at,
        last_tick_at AT TIME ZONE 'UTC' AS last_tick_at
    FROM tenantfair_periodictask
    WHERE enabled AND tenant = wanted.tenant COLLATE "C" AND check_at <= (SELECT %(now)s::timestamptz)
    ORDER BY check_at
    LIMIT %(share)s
    FOR NO KEY UPDATE SKIP LOCKED
) AS due
LEFT JOIN LATERAL (SELECT * FROM tenantfair_partition WHERE scope_key = due.tenant LIMIT 1) AS part ON true
