-- The body of a recursive query task (prefix, steps), which names each task that has failed runs.
-- It steps from one task to the next in tenantfair_run_task_failures, so that no task's failures hide another's.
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
