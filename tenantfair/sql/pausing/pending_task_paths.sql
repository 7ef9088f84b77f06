-- The stored paths under which a run may yet start: those of unfinished and failed runs, of their on_end tasks, and of
-- the later stages of open batches. Each branch has the condition of a partial index, so no completed run is read.
WITH stored AS (
    SELECT task_path, on_end ->> 'task_path' AS on_end_path FROM tenantfair_run WHERE wake_at IS NOT NULL AND status = 'running'
    GROUP BY 1, 2
    UNION SELECT task_path, on_end ->> 'task_path' FROM tenantfair_run WHERE claim_token IS NOT NULL
    UNION SELECT task_path, on_end ->> 'task_path' FROM tenantfair_run WHERE status = 'waiting' GROUP BY 1, 2
    UNION SELECT task_path, on_end ->> 'task_path' FROM tenantfair_run WHERE status = 'failed' OR poisoned_at IS NOT NULL GROUP BY 1, 2
)
SELECT path FROM stored, unnest(ARRAY[task_path, on_end_path]) AS path WHERE path IS NOT NULL
UNION
SELECT path #>> '{}'
FROM tenantfair_batch, jsonb_path_query(stages || jsonb_build_array(on_failure), '$[*][*].task_path') AS path
WHERE finished_at IS NULL
