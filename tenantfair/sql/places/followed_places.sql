-- For each of these runs and batches that waits for the task of a cancelled or interrupted run, the id of that run.
SELECT run.run_id, place.run_id
FROM tenantfair_run AS run
JOIN tenantfair_place AS place ON place.scope_key = run.scope_key AND (
    run.serial_key IN (place.serial_key, place.end_key) AND run.key_held_since IS NULL
    -- A run that is due later anyway is not put off.
    OR place.end_key = tenantfair_end_key(NULL, run.task_path, run.unique_key, NULL) AND run.wake_at <= place.not_before
)
WHERE run.run_id = ANY (%(ids)s::uuid[])
UNION ALL
SELECT batch_id, run_id FROM tenantfair_place WHERE batch_id = ANY (%(ids)s::uuid[])
