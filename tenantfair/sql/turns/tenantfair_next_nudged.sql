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

-- The first position after p_after that has a nudge for one of p_queues.
CREATE OR REPLACE FUNCTION tenantfair_next_in_queues(p_after bigint, p_queues text[])
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_in_queues$
BEGIN
    RETURN tenantfair_next_nudged(p_after, 9223372036854775807, coalesce(p_queues, '{}'), tenantfair_eras());
END
$tenantfair_next_in_queues$;
