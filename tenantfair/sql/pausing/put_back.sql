-- Gives runs that are aside their due time back, unless their task is paused again. It skips those that are locked or
-- moving. A move by 0.2.0 does not copy paused_due_at.
UPDATE tenantfair_run
SET wake_at = coalesce(paused_due_at, enqueued_at), paused_due_at = NULL
WHERE id = ANY (ARRAY (
    SELECT run.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT id, wake_at, task_path, moving_to FROM tenantfair_run WHERE id = wanted.id FOR NO KEY UPDATE SKIP LOCKED
    ) AS run
    WHERE run.wake_at = tenantfair_aside_at(run.task_path) AND run.moving_to IS NULL
        AND NOT (SELECT tenantfair_paused_tasks()) ? run.task_path
))
