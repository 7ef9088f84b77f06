-- Returns a row if one of the leases of a claim is in the database, and so the whole claim.
--
-- The row lock is what makes this statement's commit wait for the disk and for standbys, and with it all commits
-- before: a transaction that writes nothing waits for nothing. FOR KEY SHARE conflicts with none of our own locks.
SELECT true
FROM unnest(%(run_ids)s::uuid[], %(tokens)s::uuid[]) AS lease (run_id, claim_token)
CROSS JOIN LATERAL (
    SELECT FROM tenantfair_run AS run
    WHERE run.run_id = lease.run_id AND run.claim_token IS NOT DISTINCT FROM lease.claim_token
    LIMIT 1
    FOR KEY SHARE
) AS held
LIMIT 1
