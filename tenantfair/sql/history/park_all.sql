-- Parks every tenant that can be granted nothing, so that the first claims after the upgrade do not have to. It
-- holds the policy row as a claim does; enqueues and finishes go on.

SET LOCAL enable_seqscan = off;
SET LOCAL enable_bitmapscan = off;
SET LOCAL enable_hashjoin = off;
SET LOCAL enable_mergejoin = off;
SET LOCAL jit = off;

SELECT count(tenantfair_park(batch.positions, locked.policy, now(), now() - make_interval(secs => locked.lease)))
FROM (
    SELECT policy, policy.lease_seconds AS lease FROM tenantfair_policy AS policy
    WHERE policy.admission_mode = 'tenant_fair' FOR NO KEY UPDATE
) AS locked
CROSS JOIN (
    SELECT array_agg(ring_position) AS positions FROM tenantfair_schedule WHERE in_ring GROUP BY ring_position / 256
) AS batch;
