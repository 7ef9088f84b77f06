-- What became of each tenant's runs, and the last error of one of them.
SELECT
    tenant_id,
    count(*),
    count(*) FILTER (WHERE status = 'completed'),
    count(*) FILTER (WHERE status = 'failed' OR poisoned_at IS NOT NULL),
    max(jsonb_array_length(worker_ids)),
    max(errors -> -1 ->> 'traceback')
FROM tenantfair_run
WHERE tenant_id IS NOT NULL
GROUP BY tenant_id
ORDER BY tenant_id
