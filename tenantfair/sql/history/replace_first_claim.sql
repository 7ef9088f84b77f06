-- What migration 0006 does besides installing functions. Each statement can be run twice.

DROP PROCEDURE IF EXISTS tenantfair_claim_lap;
DROP FUNCTION IF EXISTS tenantfair_dormant, tenantfair_skim, tenantfair_probe, tenantfair_grantable, tenantfair_heads;

-- A parent's group_key is its own key, so this says both that a parent exists and that it has no parent itself.
ALTER TABLE tenantfair_partition
    DROP CONSTRAINT IF EXISTS tenantfair_partition_parent,
    ADD CONSTRAINT tenantfair_partition_parent FOREIGN KEY (group_key, group_key)
        REFERENCES tenantfair_partition (scope_key, group_key) DEFERRABLE INITIALLY DEFERRED;

INSERT INTO tenantfair_nudge (ring_position, scope_key)
SELECT turn.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
CROSS JOIN tenantfair_turn_of(ring.scope_key) AS turn
WHERE ring.in_ring;
