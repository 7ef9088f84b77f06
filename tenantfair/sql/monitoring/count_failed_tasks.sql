-- The tasks that have failed runs, each with their number among its latest count_limit failures.
-- It steps from one task to the next in tenantfair_run_task_failures, so that no task's failures hide another's.
WITH RECURSIVE task (prefix, steps) AS (
    SELECT ''::text, 0
    UNION ALL
    SELECT next.prefix, task.steps + 1
    FROM task
    CROSS JOIN LATERAL (
        SELECT left(task_path, 255) AS prefix FROM tenantfair_run
        WHERE (status = 'failed' OR poisoned_at IS NOT NULL) AND left(task_path, 255) > task.prefix
        ORDER BY 1 LIMIT 1
    ) AS next
    WHERE task.steps < %(tasks)s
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
