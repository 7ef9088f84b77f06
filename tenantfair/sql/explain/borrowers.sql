-- Those of the given tenants that a claim for `queues` (null: all) would only lend to. A member borrows with its group.
WITH turn AS MATERIALIZED (
    SELECT own.scope_key, array_agg(wanted.scope_key) AS tenants
    FROM unnest(%(scope_keys)s::text[]) AS wanted (scope_key)
    CROSS JOIN tenantfair_turn_of(wanted.scope_key) AS own
    GROUP BY own.scope_key
)
SELECT unnest(turn.tenants)
FROM turn
CROSS JOIN (
    SELECT ROW(
        statement_timestamp(), tenantfair_cutoff(lease_recovery, tenantfair_expired_before()), 1, 1, NULL, %(queues)s::text[]
    )::tenantfair_request AS request
    FROM tenantfair_policy
    WHERE id = 1 AND share = 'slots'
) AS claim
WHERE tenantfair_running(turn.scope_key, claim.request)
    >= (SELECT weight FROM tenantfair_partition WHERE scope_key = turn.scope_key)
