-- The due runs of pairs of a tenant and a queue, by queue. For each pair it reads the first count_limit queued runs.
SELECT wanted.queue_name, count(*)
FROM unnest(%(scope_keys)s::text[], %(queues)s::text[]) AS wanted (scope_key, queue_name)
CROSS JOIN LATERAL (
    SELECT wake_at FROM tenantfair_run
    WHERE scope_key = wanted.scope_key COLLATE "C" AND queue_name = wanted.queue_name
        AND wake_at IS NOT NULL AND num_nulls(tenant_admitted_at) = 1
    ORDER BY priority, wake_at
    LIMIT %(count_limit)s
) AS run
WHERE run.wake_at <= statement_timestamp()
GROUP BY wanted.queue_name
