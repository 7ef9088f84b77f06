-- The planner's estimate of the number of rows in a table, as of its last VACUUM or ANALYZE.
SELECT reltuples::bigint
FROM pg_class
WHERE oid = %s::regclass
