-- These defaults call a function, so they cannot come with their columns.
ALTER TABLE tenantfair_nudge ALTER COLUMN era SET DEFAULT tenantfair_writing_era();
ALTER TABLE tenantfair_alarm ALTER COLUMN era SET DEFAULT tenantfair_writing_era();

-- Wakes every tenant of a database from before the roster, and enlists the members of groups. Claims then park those
-- that have nothing to start.
INSERT INTO tenantfair_nudge (ring_position, scope_key)
SELECT turn.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
CROSS JOIN tenantfair_turn_of(ring.scope_key) AS turn
WHERE ring.in_ring AND current_setting('tenantfair.had_roster') = 'false'
RETURNING tenantfair_enlist(scope_key);
