-- Whether one tenant or one group, or else any tenant, has an expired lease that no claim takes over. With a queue, in that.
SELECT EXISTS (
    SELECT FROM (
        SELECT scope_key, queue_name FROM tenantfair_run
        WHERE claim_token IS NOT NULL AND claimed_at < (SELECT tenantfair_expired_before())
            AND (SELECT lease_recovery FROM tenantfair_policy WHERE id = 1) = 'manual'
        ORDER BY scope_key, claimed_at
    ) AS run
    WHERE (run.scope_key = %(scope_key)s::text) IS NOT FALSE AND (run.queue_name = %(queue)s::text) IS NOT FALSE
        AND (%(parent)s::text IS NULL OR (SELECT group_key FROM tenantfair_partition WHERE scope_key = run.scope_key) = %(parent)s)
)
