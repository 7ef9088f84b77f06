-- The positions of tenantfair_nudged in the open eras.
CREATE OR REPLACE FUNCTION tenantfair_ring(p_after bigint, p_until bigint, p_queues text[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_ring$
    SELECT * FROM tenantfair_nudged(p_after, p_until, p_queues, tenantfair_eras())
$tenantfair_ring$;
