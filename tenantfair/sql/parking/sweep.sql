-- Nudges the tenants in one part of the ring whose wake-up was lost. Returns where to continue, and how many it nudged.
WITH found AS MATERIALIZED (
    SELECT * FROM tenantfair_find_lost(statement_timestamp(), %(after)s::bigint, %(limit)s::integer)
),
nudged AS (
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.* FROM found
    CROSS JOIN unnest(found.lost) AS lost (scope_key)
    CROSS JOIN tenantfair_turn_of(lost.scope_key) AS turn
)
SELECT coalesce(found.last, 0), cardinality(found.lost) FROM found
