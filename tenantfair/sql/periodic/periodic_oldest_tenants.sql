-- The tenant of each of the rows that have been due longest.
SELECT tenant
FROM tenantfair_periodictask
WHERE enabled AND check_at <= %(now)s
ORDER BY check_at
LIMIT %(limit)s
