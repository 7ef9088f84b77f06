-- The enabled rows that may be in trouble: the next to fire, those with an error, and those whose runs failed lately.
(SELECT id FROM tenantfair_periodictask WHERE enabled ORDER BY check_at LIMIT %(rows)s)
UNION
(SELECT id FROM tenantfair_periodictask WHERE enabled AND last_error <> '' ORDER BY id LIMIT %(rows)s)
UNION
(
    SELECT own.id
    FROM (
        SELECT scope_key, array_agg(run_id::text) AS run_ids
        FROM (
            SELECT scope_key, run_id, tick FROM tenantfair_run
            WHERE status = 'failed' OR poisoned_at IS NOT NULL
            ORDER BY coalesce(finished_at, poisoned_at) DESC
            LIMIT %(runs)s
        ) AS latest
        WHERE tick IS NOT NULL
        GROUP BY scope_key
        LIMIT %(rows)s
    ) AS failed
    CROSS JOIN LATERAL (
        SELECT id, last_runs FROM tenantfair_periodictask
        WHERE enabled AND tenant = failed.scope_key
        ORDER BY check_at
        LIMIT %(rows)s
    ) AS own
    WHERE own.last_runs ?| failed.run_ids
    LIMIT %(rows)s
)
