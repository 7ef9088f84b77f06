-- Returns a row if one of the leases of a claim is in the database, which proves that the whole claim is.
--
-- The row lock is a write, so this statement's commit waits until it and all earlier commits have reached the disk
-- and the standbys. A transaction that only reads would not wait. FOR KEY SHARE conflicts with none of our own locks.
SELECT true
FROM unnest(%(run_ids)s::uuid[], %(tokens)s::uuid[]) AS lease (run_id, claim_token)
CROSS JOIN LATERAL (
    SELECT FROM tenantfair_run AS run
    WHERE run.run_id = lease.run_id AND run.claim_token IS NOT DISTINCT FROM lease.claim_token
    LIMIT 1
    FOR KEY SHARE
) AS held
LIMIT 1
