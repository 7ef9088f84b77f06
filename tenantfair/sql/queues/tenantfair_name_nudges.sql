-- Parks the first tenants whose nudges name no queue, which shows in which sets they wait. Returns whether there were
-- any. The caller holds the policy row, and must then update it.
CREATE OR REPLACE FUNCTION tenantfair_name_nudges(p_request tenantfair_request, p_policy tenantfair_policy)
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_name_nudges$
DECLARE
    c_most      CONSTANT integer := 64;
    c_positions CONSTANT bigint[] := ARRAY (SELECT ring_position FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') LIMIT c_most);
BEGIN
    IF c_positions <> '{}' THEN
        PERFORM tenantfair_park(c_positions, p_policy, p_request.now, p_request.expired_before);
    END IF;
    RETURN c_positions <> '{}';
END
$tenantfair_name_nudges$;
