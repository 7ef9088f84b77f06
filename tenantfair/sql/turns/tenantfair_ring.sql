-- The positions in (p_after, p_until] that have a nudge for one of p_queues (null: for any), in order.
CREATE OR REPLACE FUNCTION tenantfair_ring(p_after bigint, p_until bigint, p_queues text[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_ring$
    WITH RECURSIVE walk (ring_position, eras) AS (
        SELECT p_after, tenantfair_eras()
        UNION ALL
        SELECT tenantfair_next_nudged(walk.ring_position, p_until, p_queues, walk.eras), walk.eras
        FROM walk
        WHERE walk.ring_position < p_until
    )
    SELECT walk.ring_position FROM walk WHERE walk.ring_position > p_after
$tenantfair_ring$;
