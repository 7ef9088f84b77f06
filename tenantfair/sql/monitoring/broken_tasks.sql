-- The latest failures of each task that has failed `fewest` times since its last completed run, and has not stopped.
-- It has stopped if it has not failed within `recent`, or else for both `pause` and twice its usual distance.
--
-- To see past one tenant's flood, the tasks that fail for most tenants come first. Of a task's last `passed_over` failures,
-- a tenant contributes at most `examined`. Each run without a tenant counts as a tenant.
--
-- A failure counts only while a run that completed after it would still be stored. `retention` is the age at which
-- workers delete those. For pruning by hand, the oldest completed run stands in, beyond the last hour.
WITH RECURSIVE task (prefix, steps) AS (
    {{ failed_task_steps }}
),
known AS MATERIALIZED (
    SELECT greatest(statement_timestamp() - %(retention)s::interval, least(statement_timestamp() - interval '1 hour', (
        SELECT finished_at FROM tenantfair_run
        WHERE status BETWEEN 'completed' AND 'completed' AND finished_at IS NOT NULL AND batch_id IS NULL
        ORDER BY status, finished_at AT TIME ZONE 'UTC' LIMIT 1
    ))) AS since
    -- Without any completed run, the share of the failures tells.
    FROM (
        SELECT FROM tenantfair_run WHERE status = 'completed' AND num_nulls(finished_at) = 0
        ORDER BY left(task_path, 255), finished_at LIMIT 1
    ) AS completed
),
broken AS MATERIALIZED (
    SELECT task.prefix, unbroken.until
    FROM task
    CROSS JOIN known
    CROSS JOIN LATERAL (
        SELECT greatest(known.since, (
            SELECT finished_at FROM tenantfair_run
            WHERE status = 'completed' AND num_nulls(finished_at) = 0 AND left(task_path, 255) BETWEEN task.prefix AND task.prefix
            ORDER BY left(task_path, 255) DESC, finished_at DESC LIMIT 1
        )) AS until
        OFFSET 0
    ) AS unbroken
    CROSS JOIN LATERAL (
        SELECT count(*) FILTER (WHERE at > unbroken.until) AS number, min(at) AS first_at, max(at) AS last_at,
            count(DISTINCT nullif(scope_key, '')) + count(*) FILTER (WHERE scope_key = '') AS tenants
        FROM (
            SELECT scope_key, coalesce(finished_at, poisoned_at) AS at FROM tenantfair_run
            WHERE (status = 'failed' OR poisoned_at IS NOT NULL) AND left(task_path, 255) BETWEEN task.prefix AND task.prefix
            ORDER BY left(task_path, 255) DESC, coalesce(finished_at, poisoned_at) DESC LIMIT %(fewest)s
        ) AS latest
    ) AS failures
    WHERE failures.number = %(fewest)s AND statement_timestamp() - failures.last_at
        <= least(%(recent)s::interval, greatest(%(pause)s::interval, (failures.last_at - failures.first_at) / 2))
    ORDER BY failures.tenants DESC, failures.last_at DESC LIMIT %(most_broken)s
)
SELECT latest.pk, latest.task_path, latest.scope_key, statement_timestamp() - latest.at AS age
FROM broken
CROSS JOIN LATERAL (
    SELECT * FROM (
        SELECT *, row_number() OVER (PARTITION BY scope_key ORDER BY at DESC) AS ordinal
        FROM (
            SELECT id AS pk, task_path, scope_key, coalesce(finished_at, poisoned_at) AS at FROM tenantfair_run
            WHERE (status = 'failed' OR poisoned_at IS NOT NULL) AND left(task_path, 255) BETWEEN broken.prefix AND broken.prefix
                AND coalesce(finished_at, poisoned_at) > broken.until
            ORDER BY left(task_path, 255) DESC, coalesce(finished_at, poisoned_at) DESC LIMIT %(passed_over)s
        ) AS failures
    ) AS numbered
    WHERE ordinal <= %(examined)s
    ORDER BY at DESC LIMIT 2 * %(examined)s
) AS latest
ORDER BY latest.at DESC
