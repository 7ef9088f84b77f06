-- Since when a run has been due, if the pause of its task holds it back. p_due_at is null for one that is not due.
CREATE OR REPLACE FUNCTION tenantfair_paused_since(p_run_id uuid, p_due_at timestamptz)
    RETURNS timestamptz
    LANGUAGE sql
    STABLE
AS $tenantfair_paused_since$
    SELECT CASE
        WHEN wake_at = tenantfair_aside_at(task_path) THEN coalesce(paused_due_at, enqueued_at)
        WHEN tenantfair_paused_tasks() ? task_path THEN p_due_at
    END
    FROM tenantfair_run
    WHERE run_id = p_run_id
$tenantfair_paused_since$;
