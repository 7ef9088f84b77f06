-- What a claim has left out of its leases. A lease that has ended since has no row.
-- Payloads of more than `most_bytes` are null, unless that is null. Those that are stored in more than a sixteenth of
-- that are not even read. The tenant's isolation is always returned, because it decides where the others are read.
SELECT lease.run_id, payloads.*
FROM unnest(%(run_ids)s::uuid[], %(tokens)s::uuid[]) AS lease (run_id, claim_token)
CROSS JOIN LATERAL (
    SELECT fitting.*, CASE WHEN fitting.worker_ids IS NULL THEN {{ run_isolation }} END AS isolation_alone
    FROM tenantfair_run AS run
    LEFT JOIN LATERAL (
        SELECT stored.*
        FROM (
            {{ run_payloads }}
            WHERE ({{ stored_payload_bytes }} > %(most_bytes)s::integer / 16) IS NOT TRUE
            OFFSET 0
        ) AS stored
        WHERE %(most_bytes)s::integer IS NULL OR pg_column_size(stored) <= %(most_bytes)s::integer
    ) AS fitting ON true
    WHERE run.run_id = lease.run_id AND run.claim_token IS NOT DISTINCT FROM lease.claim_token
    LIMIT 1
) AS payloads
