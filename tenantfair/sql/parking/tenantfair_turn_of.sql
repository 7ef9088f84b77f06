-- The turn that a tenant takes part in: its own, or its parent's.
CREATE OR REPLACE FUNCTION tenantfair_turn_of(p_scope text)
    RETURNS TABLE (ring_position bigint, scope_key text)
    LANGUAGE sql
    STABLE
AS $tenantfair_turn_of$
    SELECT ring.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
    WHERE ring.scope_key = (
        SELECT coalesce(part.group_key, part.scope_key) FROM tenantfair_partition AS part WHERE part.scope_key = p_scope
    )
    LIMIT 1
$tenantfair_turn_of$;
