-- Creates empty partitions in a transaction of its own, unless this session sees another domain's `table`. A commit that
-- relies on them also flushes this one.
SET LOCAL lock_timeout = '250ms';
SET LOCAL synchronous_commit = off;
INSERT INTO tenantfair_partition (scope_key)
SELECT scope FROM unnest(%(scope_keys)s::text[]) AS scope
WHERE 'tenantfair_partition'::regclass::oid = %(table)s::oid
ORDER BY scope
ON CONFLICT DO NOTHING
