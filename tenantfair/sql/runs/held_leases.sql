-- Returns the claim tokens of the leases that are still held.
-- It only reads, so a worker can ask far more often than it renews.

SELECT run.claim_token
FROM unnest(%(run_id)s::uuid[], %(claim_token)s::uuid[]) AS lease (run_id, claim_token)
JOIN tenantfair_run AS run
    ON run.run_id = lease.run_id
    AND run.claim_token = lease.claim_token
