-- What has become of the runs of ticks.
SELECT
    wanted.run_id,
    run.tick AT TIME ZONE 'UTC' AS tick,
    CASE
        WHEN run.status IS NULL THEN 'gone'
        WHEN run.poisoned_at IS NOT NULL THEN 'failed'
        WHEN run.finished_at IS NOT NULL THEN run.status
        WHEN run.failures > coalesce(run.past_failures, 0) THEN 'retrying'
        ELSE 'open'
    END AS outcome
FROM unnest(%(run_ids)s::uuid[]) AS wanted (run_id)
LEFT JOIN LATERAL (SELECT * FROM tenantfair_run WHERE run_id = wanted.run_id LIMIT 1) AS run ON true
