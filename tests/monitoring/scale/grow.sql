-- Adds the runs numbered first..last, and a tenant for each 40 of them. One more tenant, "noisy", owns two fifths of
-- all runs. Each state has a fixed share, so that any list or count that is not bounded grows with the table.
-- Claims are the exception: the workers' threads bound them, so only the first runs have one.
INSERT INTO tenantfair_run (
    run_id, tenant_id, task_path, queue_name, status, wake_at, claim_token, claimed_at, claimed_by, tenant_admitted_at,
    claim_attempts, poisoned_at, poison_reason, enqueued_at, last_attempted_at, finished_at, errors, failures
)
SELECT
    lpad(to_hex(n), 32, '0')::uuid,
    CASE WHEN n %% 5 < 2 THEN 'noisy' ELSE 'tenant-' || lpad((n / 40)::text, 5, '0') END,
    CASE WHEN n %% 3 = 0 THEN 'shop.tasks.report' ELSE 'shop.tasks.send_mail' END,
    CASE WHEN n %% 3 = 0 THEN 'reports' ELSE 'default' END,
    CASE WHEN state IN ('waiting', 'completed', 'failed', 'cancelled') THEN state ELSE 'running' END,
    CASE WHEN state IN ('ready', 'queued') THEN at WHEN state = 'scheduled' THEN at + interval '30 days' END,
    CASE WHEN state IN ('claimed', 'expired') THEN lpad(to_hex(n), 32, '0')::uuid END,
    -- In the future, so that a lease stays live however long the test takes.
    CASE state WHEN 'claimed' THEN now() + interval '1 day' WHEN 'expired' THEN at END,
    CASE WHEN state IN ('claimed', 'expired') THEN 'worker-1' END,
    CASE WHEN state IN ('claimed', 'expired', 'ready') THEN at END,
    (state IN ('claimed', 'expired'))::integer,
    CASE state WHEN 'poisoned' THEN at END,
    CASE state WHEN 'poisoned' THEN 'max_attempts' END,
    at,
    CASE WHEN state NOT IN ('queued', 'scheduled') THEN at END,
    CASE WHEN state IN ('completed', 'failed', 'cancelled') THEN at END,
    CASE state WHEN 'failed' THEN '[{"exception_class_path": "builtins.OSError", "traceback": ""}]' ELSE '[]' END::jsonb,
    CASE state WHEN 'scheduled' THEN 4 ELSE 0 END
FROM (
    SELECT
        n,
        %(start)s::timestamptz + n * interval '1 ms' AS at,
        CASE
            WHEN n < 10000 AND n %% 37 = 0 THEN (ARRAY['claimed', 'claimed', 'expired', 'ready'])[n %% 4 + 1]
            ELSE (ARRAY['queued', 'scheduled', 'waiting', 'poisoned', 'completed', 'failed', 'cancelled'])[n %% 7 + 1]
        END AS state
    FROM generate_series(%(first)s::integer, %(last)s::integer) AS numbers (n)
) AS chosen
