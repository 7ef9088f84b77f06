-- Gives one tenant a backlog of runs that crash.
INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)
SELECT %s, 'example_project.demo.tasks.crash', now() FROM generate_series(1, %s)
