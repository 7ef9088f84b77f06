-- The tasks that have runs aside and are not paused. Each task that has runs aside takes one search of the index.
WITH RECURSIVE aside (wake_at, task_path) AS (
    SELECT timestamptz '9000-01-01 00:00+00', NULL::text
    UNION ALL
    SELECT next.*
    FROM aside
    CROSS JOIN LATERAL (
        SELECT wake_at, task_path FROM tenantfair_run
        WHERE status = 'running' AND wake_at > aside.wake_at AND wake_at < '9001-01-01 00:00+00'
        ORDER BY wake_at
        LIMIT 1
    ) AS next
)
SELECT task_path FROM aside
WHERE wake_at = tenantfair_aside_at(task_path) AND NOT (SELECT tenantfair_paused_tasks()) ? task_path
