-- What a claim has left out of its leases. A lease that has ended since has no row.
-- Payloads of more than `most_bytes` are null, unless that is null.
SELECT lease.run_id, payloads.*
FROM unnest(%(run_ids)s::uuid[], %(tokens)s::uuid[]) AS lease (run_id, claim_token)
CROSS JOIN LATERAL (
    {{ run_payloads }}
    FROM tenantfair_run AS run
    WHERE run.run_id = lease.run_id AND run.claim_token IS NOT DISTINCT FROM lease.claim_token
    LIMIT 1
) AS stored
LEFT JOIN LATERAL (
    SELECT stored.* WHERE (pg_column_size(stored) > %(most_bytes)s::integer) IS NOT TRUE
) AS payloads ON true
