-- The runs of a paused queue that have started before and are due by the end of the pause, or just after it. A task
-- that pauses its queue snoozes for as long, so these runs are next to that time among the runs of all queues.
--
-- There are no rows unless the end and one of the attempts are both `within` from now.
WITH tried AS (
    SELECT scope_key, task_path, started_at, last_attempted_at
    FROM (
        SELECT scope_key, task_path, queue_name, started_at, last_attempted_at FROM tenantfair_run
        WHERE status = 'running' AND wake_at <= %(end)s::timestamptz + interval '10 seconds'
            AND %(end)s::timestamptz <= statement_timestamp() + %(within)s::interval
        ORDER BY wake_at DESC LIMIT %(limit)s
    ) AS latest
    WHERE queue_name = %(queue)s AND started_at IS NOT NULL
)
SELECT scope_key, task_path, statement_timestamp() - started_at AS since_first_start
FROM tried
WHERE (SELECT max(last_attempted_at) FROM tried) > statement_timestamp() - %(within)s::interval
