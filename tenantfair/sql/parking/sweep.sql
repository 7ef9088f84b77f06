-- Wakes the tenants in one part of the ring whose wake-up was lost. Returns where to continue, how many it woke, and
-- whether an era is left to close.
WITH found AS MATERIALIZED (
    SELECT * FROM tenantfair_find_lost(statement_timestamp(), %(after)s::bigint, %(limit)s::integer)
),
nudged AS (
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.* FROM found
    CROSS JOIN unnest(found.lost) AS lost (scope_key)
    CROSS JOIN tenantfair_turn_of(lost.scope_key) AS turn
)
SELECT
    coalesce(found.last, 0),
    (SELECT count(tenantfair_enlist(scope_key))::integer FROM unnest(found.lost) AS scope_key),
    CASE WHEN %(own)s::boolean THEN tenantfair_begin_era() END
FROM found
