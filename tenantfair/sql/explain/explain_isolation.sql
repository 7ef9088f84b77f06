-- Returns what decides whether a tenant's runs, or one of them, are isolated. It always returns one row.

SELECT
    coalesce(%(now)s::timestamptz, clock_timestamp()) AS now,
    (SELECT isolation::text FROM tenantfair_partition WHERE scope_key = %(scope_key)s::text) AS marks,
    run.task_path,
    -- A claimed run has counted its current start.
    run.claim_attempts > (run.claim_token IS NOT NULL)::integer AS has_restarted,
    CASE WHEN run.claim_token IS NOT NULL THEN run.last_attempted_at END AS running_since
FROM (SELECT) AS one_row
LEFT JOIN tenantfair_run AS run
    ON run.run_id = %(run_id)s::uuid
