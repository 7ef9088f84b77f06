-- Before the way back to 0.2.0, which would never start the runs that are aside.
UPDATE tenantfair_run
SET wake_at = coalesce(paused_due_at, enqueued_at)
WHERE status = 'running' AND wake_at > '9000-01-01 00:00+00' AND wake_at = tenantfair_aside_at(task_path);
