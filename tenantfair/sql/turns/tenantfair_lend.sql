-- Lends what is left of the walk's demand, less p_reserve. `is_done` says that nothing more can be lent.
CREATE OR REPLACE FUNCTION tenantfair_lend(p_call tenantfair_call, p_reserve integer)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_lend$
DECLARE
    v_plan tenantfair_plan;
BEGIN
    WHILE p_call.demand_left > p_reserve AND p_call.grants_left > 0 LOOP
        -- step: plan_loans
        IF NOT p_call.has_read_all THEN
            p_call.borrowers := tenantfair_unvisited(p_call);
            p_call.borrowers := (tenantfair_read_ring(p_call, 0, tenantfair_lap_end(), NULL)).borrowers;
        END IF;
        EXIT WHEN p_call.borrowers = '{}';
        v_plan := tenantfair_rank_loans(
            p_call.borrowers, p_call.demand_left - p_reserve, p_call.grants_left, p_call.refused, p_call.walk
        );
        EXIT WHEN v_plan.shares IS NULL;
        p_call := tenantfair_serve(p_call, v_plan);
    END LOOP;
    p_call.is_done := p_call.grants_left > 0 AND NOT p_call.is_cut;
    RETURN p_call;
END
$tenantfair_lend$;

-- The borrowers that the call has read and not visited. A visit may have changed the others, so they are read again.
CREATE OR REPLACE FUNCTION tenantfair_unvisited(p_call tenantfair_call)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_unvisited$
BEGIN
    RETURN CASE WHEN p_call.borrowers = '{}' THEN '{}' ELSE ARRAY (
        SELECT own FROM unnest(p_call.borrowers) AS own
        WHERE own.ring_position NOT IN (SELECT ring_position FROM unnest(p_call.inspections))
    ) END;
END
$tenantfair_unvisited$;
