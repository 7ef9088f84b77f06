-- Leaves one more start to runs whose worker has died while other tasks ran in it, so that the claim does not poison
-- them for what may be another task's doing. That start is isolated, and a death there counts.

UPDATE tenantfair_run AS run
SET claim_attempts = spared.max_attempts - 1
FROM (
    SELECT run.id, policy.max_attempts
    FROM unnest(%(run_id)s::uuid[], %(claim_token)s::uuid[]) AS lease (run_id, claim_token)
    JOIN tenantfair_run AS run
        ON run.run_id = lease.run_id
        AND run.claim_token = lease.claim_token
    JOIN tenantfair_policy AS policy
        ON run.claim_attempts >= policy.max_attempts
    FOR NO KEY UPDATE OF run SKIP LOCKED
) AS spared
WHERE run.id = spared.id
