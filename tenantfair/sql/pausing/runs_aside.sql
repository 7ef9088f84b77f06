-- The first of a task's runs that are aside, in the order in which they will start.
SELECT id FROM tenantfair_run
WHERE status = 'running' AND wake_at = (SELECT tenantfair_aside_at(%(task)s::text)) AND moving_to IS NULL
ORDER BY priority DESC, paused_due_at, id
LIMIT %(limit)s
