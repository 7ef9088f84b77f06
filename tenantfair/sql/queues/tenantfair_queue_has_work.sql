-- Whether a tenant may be waiting for a turn in p_queue. A finish's nudge and an alarm name no queue, so this first
-- parks their tenants, which replaces them by nudges that do. The caller holds the policy row, and must update it.
CREATE OR REPLACE FUNCTION tenantfair_queue_has_work(p_queue text, p_policy tenantfair_policy, p_request tenantfair_request)
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_queue_has_work$
DECLARE
    c_most      CONSTANT integer := 256;
    c_positions CONSTANT bigint[] := ARRAY (
        SELECT ring_position FROM tenantfair_ring(0, tenantfair_lap_end(), '{}')
        UNION ALL
        SELECT ring_position FROM tenantfair_due_alarms(p_request.now, p_request.expired_before, c_most)
        LIMIT c_most
    );
BEGIN
    IF cardinality(c_positions) = c_most THEN
        RETURN true;
    END IF;
    PERFORM tenantfair_park(ARRAY (SELECT DISTINCT unnest(c_positions)), p_policy, p_request.now, p_request.expired_before);
    -- Parking itself names no queue for work that it has not read, as in a large group.
    RETURN EXISTS (SELECT FROM tenantfair_nudge WHERE era = ANY (tenantfair_eras()) AND queue_name = p_queue)
        OR EXISTS (
            SELECT FROM tenantfair_nudge WHERE era = ANY (tenantfair_eras()) AND queue_name = '' AND xmin = pg_current_xact_id()::xid
        );
END
$tenantfair_queue_has_work$;
