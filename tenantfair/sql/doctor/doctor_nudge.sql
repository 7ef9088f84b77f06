-- Puts the given scopes on the claim's walk, and members on their group's roster.
-- The next claim parks those that have nothing to start.
INSERT INTO tenantfair_nudge (ring_position, scope_key)
SELECT turn.ring_position, wanted.scope_key
FROM unnest(%(scopes)s::text[]) AS wanted (scope_key)
CROSS JOIN tenantfair_turn_of(wanted.scope_key) AS turn
RETURNING tenantfair_enlist(scope_key)
