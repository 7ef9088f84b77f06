-- Goes through the next lanes after a given one, with one search of their index each. Returns each lane with those of
-- the tasks that have runs aside in it.
WITH RECURSIVE lane (step, scope_key, queue_name, priority) AS (
    SELECT 0, %(scope_key)s::text COLLATE "C", %(queue_name)s::text, %(priority)s::smallint
    UNION ALL
    SELECT lane.step + 1, next.*
    FROM lane
    CROSS JOIN LATERAL (
        SELECT run.scope_key, run.queue_name, run.priority
        FROM tenantfair_run AS run
        WHERE (run.scope_key, run.queue_name, run.priority) > (lane.scope_key, lane.queue_name, lane.priority)
            AND num_nulls(run.tenant_admitted_at) = 1 AND run.wake_at IS NOT NULL
        ORDER BY run.scope_key, run.queue_name, run.priority
        LIMIT 1
    ) AS next
    WHERE lane.step < %(limit)s
),
task AS MATERIALIZED (SELECT path, tenantfair_aside_at(path) AS aside_at FROM unnest(%(tasks)s::text[]) AS path)
SELECT
    scope_key, queue_name, priority,
    ARRAY (
        SELECT task.path FROM task
        CROSS JOIN LATERAL (
            SELECT FROM tenantfair_run AS run
            WHERE (run.scope_key, run.queue_name, run.priority) = (lane.scope_key, lane.queue_name, lane.priority)
                AND num_nulls(run.tenant_admitted_at) = 1 AND run.wake_at = task.aside_at
            LIMIT 1
        ) AS found
    )
FROM lane
WHERE step > 0
ORDER BY step
