-- Finds the unfinished runs that have these unique keys. It is a statement of its own, because the snapshot of an
-- insert does not see a run that committed while the insert waited.
--
-- The second branch finds this transaction's own debounced runs, which do not have their keys yet.

SELECT
    wanted.unique_key,
    wanted.scope_key,
    wanted.task_path,
    run.run_id,
    run.enqueued_at
FROM unnest(%(unique_key)s::text[], %(scope_key)s::text[], %(task_path)s::text[])
    AS wanted (unique_key, scope_key, task_path)
CROSS JOIN LATERAL (
    SELECT run_id, enqueued_at
    FROM tenantfair_run
    WHERE unique_key = wanted.unique_key
        AND scope_key = wanted.scope_key
        AND task_path = wanted.task_path
        AND finished_at IS NULL
    UNION ALL
    SELECT run_id, enqueued_at
    FROM tenantfair_run
    WHERE debounce_key = wanted.unique_key
        AND scope_key = wanted.scope_key
        AND task_path = wanted.task_path
        AND finished_at IS NULL
    LIMIT 1
) AS run
