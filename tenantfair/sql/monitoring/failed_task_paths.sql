-- The paths of the tasks that have failed runs, at one index search for each.
WITH RECURSIVE task (prefix, steps) AS (
    {{ failed_task_steps }}
)
SELECT prefix FROM task WHERE steps > 0
