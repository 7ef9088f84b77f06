-- The runs that have a due time or a claim, as rows of the journal.
SELECT 'runs', json_build_array(scope_key, held, queue_name, at, count(*))::text
FROM (
    SELECT *, tenantfair_certify_state(claim_token, tenant_admitted_at) AS held, coalesce(claimed_at, wake_at) AS at
    FROM tenantfair_run
    WHERE wake_at IS NOT NULL AND tenant_admitted_at IS NULL
        OR wake_at IS NOT NULL AND tenant_admitted_at IS NOT NULL
        OR claim_token IS NOT NULL
) AS run
GROUP BY scope_key, held, queue_name, at
UNION ALL
SELECT 'runs', json_build_array(scope_key, 'claimed', queue_name, timestamptz '8000-01-01 00:00+00', count(*))::text
FROM tenantfair_place
GROUP BY scope_key, queue_name
