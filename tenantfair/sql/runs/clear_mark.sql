-- Removes a task's mark from a tenant's row, if it had expired when the run that has now ended normally was claimed.

UPDATE tenantfair_partition
SET isolation = nullif(isolation - %(task_path)s::text, '{}')
WHERE scope_key = %(scope_key)s::text
    AND isolation -> %(task_path)s::text -> 'until' <= to_jsonb(%(claimed_at)s::float8)
