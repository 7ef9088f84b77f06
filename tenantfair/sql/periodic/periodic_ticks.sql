-- The database's clock, with the stored ticks of the named entries. Returns one row even if none is stored.
SELECT
    clock_timestamp() AT TIME ZONE 'UTC' AS clock,
    tick.name,
    tick.last_tick_at AT TIME ZONE 'UTC' AS last_tick_at,
    tick.schedules::text AS schedules,
    coalesce(tick.absent, '{}')::text AS absent,
    tick.progress::text AS progress,
    tick.last_error,
    tick.last_runs::text AS last_runs
FROM (SELECT) AS always
LEFT JOIN tenantfair_periodictick AS tick
    ON tick.name = ANY(%(names)s::text[])
