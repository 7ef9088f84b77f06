-- Debt: more admitted runs than a cap allows, for a tenant, for a group, or for a tenant within one queue.
WITH policy AS (
    SELECT max_active, queue_caps FROM tenantfair_policy WHERE id = 1 AND admission_mode = 'tenant_fair'
),
admitted AS (
    SELECT part.scope_key, part.group_key, part.max_active, part.queue_caps, run.queue_name, count(*) AS number
    FROM tenantfair_partition AS part
    CROSS JOIN tenantfair_admitted(part.scope_key) AS run
    GROUP BY part.scope_key, part.group_key, part.max_active, part.queue_caps, run.queue_name
),
capped (label, number, cap) AS (
    SELECT quote_literal(admitted.scope_key), sum(admitted.number), coalesce(admitted.max_active, policy.max_active)
    FROM admitted
    CROSS JOIN policy
    -- A parent's own cap applies to its whole group.
    WHERE admitted.group_key IS DISTINCT FROM admitted.scope_key OR admitted.max_active IS NULL
    GROUP BY admitted.scope_key, admitted.max_active, policy.max_active
    UNION ALL
    SELECT 'the group of ' || quote_literal(parent.scope_key), sum(admitted.number), parent.max_active
    FROM admitted
    JOIN tenantfair_partition AS parent ON parent.scope_key = admitted.group_key
    CROSS JOIN policy
    GROUP BY parent.scope_key, parent.max_active
    UNION ALL
    SELECT
        quote_literal(admitted.scope_key) || ' in queue ' || quote_literal(admitted.queue_name),
        admitted.number,
        tenantfair_queue_cap(admitted.queue_caps, admitted.queue_name, (policy.queue_caps -> admitted.queue_name)::integer)
    FROM admitted
    CROSS JOIN policy
    WHERE tenantfair_queue_caps_are_well_formed(admitted.queue_caps)
)
SELECT
    'debt' AS kind,
    count(*) AS number,
    (
        array_agg(label || ' has ' || number || ' admitted runs and a cap of ' || cap ORDER BY cap - number, label)
    )[1:%(most)s::integer] AS examples
FROM capped
WHERE number > cap
HAVING count(*) > 0
