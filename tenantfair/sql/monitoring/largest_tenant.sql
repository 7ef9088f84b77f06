-- The most threads that one tenant can get in its own turns: its cap, and where slots are shared at most its weight.
-- The second column has the highest cap in each capped queue. No row for the FIFO engine.
SELECT
    policy.share,
    (
        SELECT coalesce(jsonb_object_agg(entry.key, greatest(entry.value::integer, own.cap)), '{}')::text
        FROM jsonb_each(policy.queue_caps) AS entry
        CROSS JOIN LATERAL (SELECT max((queue_caps -> entry.key)::integer) FROM tenantfair_partition) AS own (cap)
    ),
    CASE policy.share
        WHEN 'starts' THEN greatest(policy.max_active, (SELECT max(max_active) FROM tenantfair_partition))
        ELSE (
            -- A group has its parent's weight, and no default cap.
            SELECT coalesce(max(least(weight, coalesce(max_active, CASE WHEN group_key IS NULL THEN policy.max_active END))), 1)
            FROM tenantfair_partition
            WHERE weight > 1 AND (group_key <> scope_key) IS NOT TRUE
        )
    END
FROM tenantfair_policy AS policy
WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair'
