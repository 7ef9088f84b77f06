-- The database's clock, and when the next row needs a worker: the first entry of tenantfair_periodic_due.
SELECT
    clock_timestamp() AT TIME ZONE 'UTC' AS clock,
    (SELECT check_at FROM tenantfair_periodictask WHERE enabled ORDER BY check_at LIMIT 1) AT TIME ZONE 'UTC' AS check_at
