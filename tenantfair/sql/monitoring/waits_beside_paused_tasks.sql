-- The given waits that begin with a run of a paused task, each with the due time of the next other run in its queue.
SELECT wait.ordinal, runs.next_due_at
FROM unnest(%(scope_keys)s::text[], %(queues)s::text[], %(times)s::timestamptz[])
    WITH ORDINALITY AS wait (scope_key, queue_name, since, ordinal)
CROSS JOIN LATERAL (
    SELECT min(wake_at) FILTER (WHERE NOT is_paused) AS next_due_at
    FROM (
        SELECT wake_at, queue_name, task_path = ANY (%(tasks)s::text[]) AS is_paused FROM tenantfair_run
        WHERE scope_key = wait.scope_key COLLATE "C" AND tenant_admitted_at IS NULL
            AND wake_at BETWEEN wait.since AND statement_timestamp()
        ORDER BY wake_at LIMIT 100
    ) AS oldest
    WHERE oldest.queue_name = wait.queue_name
    HAVING bool_or(is_paused AND wake_at = wait.since)
) AS runs
