-- The first position of tenantfair_nudged.
CREATE OR REPLACE FUNCTION tenantfair_next_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_nudged$
BEGIN
    RETURN (SELECT * FROM tenantfair_nudged(p_after, p_until, p_queues, p_eras) LIMIT 1);
END
$tenantfair_next_nudged$;
