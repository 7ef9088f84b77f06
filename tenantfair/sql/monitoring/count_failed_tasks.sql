-- The tasks that have failed runs, each with their number among its latest count_limit failures.
WITH RECURSIVE task (prefix, steps) AS (
    {{ failed_task_steps }}
)
SELECT counted.*
FROM task
CROSS JOIN LATERAL (
    SELECT min(task_path), count(*) FILTER (WHERE status = 'failed') AS failed, count(*) < %(count_limit)s AS is_exact
    FROM (
        SELECT task_path, status FROM tenantfair_run
        WHERE (status = 'failed' OR poisoned_at IS NOT NULL) AND left(task_path, 255) BETWEEN task.prefix AND task.prefix
        ORDER BY left(task_path, 255) DESC, coalesce(finished_at, poisoned_at) DESC LIMIT %(count_limit)s
    ) AS latest
) AS counted
WHERE counted.failed > 0
