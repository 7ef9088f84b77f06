-- For each task that has completed runs: when the last one completed, and the median duration of the last attempts of
-- its 20 latest. Runs that completed less than `before` ago are left out.
--
-- With the task as a range and in the order, only tenantfair_run_task_completed can serve, whatever the statistics say.
SELECT wanted.task_path, history.*
FROM (SELECT task_path, left(task_path, 255) AS prefix FROM unnest(%(tasks)s::text[]) AS task_path) AS wanted
CROSS JOIN LATERAL (
    SELECT
        statement_timestamp() - max(finished_at) AS since_last,
        percentile_disc(0.5) WITHIN GROUP (ORDER BY finished_at - last_attempted_at) AS duration
    FROM (
        SELECT finished_at, last_attempted_at FROM tenantfair_run
        WHERE status = 'completed' AND num_nulls(finished_at) = 0
            AND left(task_path, 255) BETWEEN wanted.prefix AND wanted.prefix
            AND (left(task_path, 255), finished_at) <= (wanted.prefix, statement_timestamp() - %(before)s::interval)
        ORDER BY left(task_path, 255) DESC, finished_at DESC LIMIT 20
    ) AS latest
) AS history
WHERE history.since_last IS NOT NULL
