-- The sum of the weights above 1 among the tenants and groups that have claimed runs. A lower cap of their own counts instead.
SELECT coalesce(sum(least(weight, max_active)), 0)
FROM tenantfair_partition
WHERE weight > 1 AND scope_key = ANY (ARRAY (
    SELECT turn.scope_key
    FROM (SELECT DISTINCT scope_key FROM tenantfair_run WHERE claim_token IS NOT NULL) AS busy
    CROSS JOIN tenantfair_turn_of(busy.scope_key) AS turn
))
