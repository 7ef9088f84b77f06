-- Whose limit each given wait is for, by the rule that explains a run. A limit that this rule does not find is the
-- queue's own, or has only just let the tenant go.
SELECT coalesce(
    CASE WHEN (wait.cause, held.owner) = ('paused', 'queue') AND NOT policy.paused_queues ? wait.queue_name THEN
        CASE WHEN tenant.queue_pauses -> wait.queue_name ? 'held_for' THEN 'hold' ELSE 'tenant_queue' END
    END,
    held.owner,
    CASE
        WHEN wait.cause = 'paused' THEN 'task'
        WHEN wait.cause = 'at_cap' AND shared.entry ? 'cap'
            AND (NOT wait.has_let_go OR (shared.entry -> 'cap')::integer <= coalesce(tenant.max_active, policy.max_active))
            THEN 'queue_limit'
        WHEN wait.cause = 'rate_limited' AND wait.has_let_go AND policy.queue_rates ? wait.queue_name THEN 'queue'
        WHEN wait.cause = 'rate_limited' AND shared.entry ? 'rate'
            AND (NOT wait.has_let_go OR coalesce(tenant.rate, policy.rate) IS NULL)
            THEN 'queue_limit'
        WHEN wait.cause = 'rate_limited' AND coalesce(tenant.rate, policy.rate) IS NULL AND parent.rate IS NOT NULL
            THEN 'parent'
    END,
    'tenant'
)
FROM unnest(%(scope_keys)s::text[], %(queues)s::text[], %(causes)s::text[], %(have_let_go)s::boolean[])
    WITH ORDINALITY AS wait (scope_key, queue_name, cause, has_let_go, ordinal)
LEFT JOIN tenantfair_policy AS policy ON policy.id = 1
LEFT JOIN tenantfair_partition AS tenant ON tenant.scope_key = wait.scope_key COLLATE "C"
LEFT JOIN tenantfair_partition AS parent ON parent.scope_key = tenant.group_key
CROSS JOIN LATERAL (SELECT policy.queue_limits -> wait.queue_name) AS shared (entry)
LEFT JOIN LATERAL tenantfair_holding_limit(
    -- Any run of that tenant and queue that has no slot yet.
    jsonb_populate_record(NULL::tenantfair_run, to_jsonb(wait)), tenant, parent, policy, statement_timestamp()
) AS held ON held.reason = wait.cause
ORDER BY wait.ordinal
