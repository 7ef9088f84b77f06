-- Plans the next turns after the cursor, at most once around the ring. It never reads a queued run. If no tenant can
-- take a turn, the plan has no shares. `borrowers` are the call's, and those that it has passed on the way.
--
-- A turn is as many starts as the tenant's weight, less its live claims where slots are shared. If the demand covers
-- several rounds of the whole ring, up to eight are served at once, and a ring of one gets all of them.
CREATE OR REPLACE FUNCTION tenantfair_next_turns(p_call tenantfair_call, OUT plan tenantfair_plan, OUT borrowers tenantfair_visit[])
    LANGUAGE plpgsql
AS $tenantfair_next_turns$
DECLARE
    c_cursor CONSTANT tenantfair_cursor := p_call.cursor;
    -- As many positions as the demand. After a visit without a grant, as many as the budgets allow.
    c_limit  CONSTANT integer := least(CASE WHEN p_call.refused = '{}' THEN p_call.demand_left END, p_call.grants_left, p_call.visits_left);
    -- A turn that is not over comes first.
    c_after  CONSTANT bigint := c_cursor.ring_position - (c_cursor.turn_used > 0)::integer;
    v_read   record := tenantfair_read_ring(p_call, c_after, c_cursor.lap_end, c_limit);
    v_visits tenantfair_visit[] := v_read.waiting;
    c_in_lap CONSTANT integer := cardinality(v_visits);
    v_next_end bigint;
    v_is_whole boolean := false;
    v_rounds   integer := 1;
    v_visit    tenantfair_visit;
    v_shares   integer[];
BEGIN
    IF c_in_lap < c_limit THEN
        v_next_end := tenantfair_lap_end();
        p_call.borrowers := v_read.borrowers;
        -- With nothing left in this lap, the next one reaches the tenants beyond its end, if there are any.
        v_read := tenantfair_read_ring(
            p_call, 0, CASE WHEN c_in_lap = 0 AND v_next_end <> c_cursor.lap_end THEN v_next_end ELSE c_after END, c_limit - c_in_lap
        );
        v_visits := v_visits || v_read.waiting;
        -- The plan is whole if it has not reached the limit, and no position lies beyond this lap's end.
        v_is_whole := cardinality(v_visits) < c_limit AND (c_in_lap = 0 OR v_next_end - tenantfair_lap_margin() <= c_cursor.lap_end);
        IF v_is_whole AND (p_call.policy).share = 'starts' AND c_cursor.turn_used = 0 AND v_visits <> '{}' THEN
            v_rounds := greatest(1, least(
                CASE WHEN cardinality(v_visits) > 1 THEN 8 END,
                p_call.demand_left / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)
            ));
        END IF;
    END IF;
    FOREACH v_visit IN ARRAY v_visits LOOP
        -- A weight that was lowered during a turn leaves it one more start.
        v_shares := v_shares || greatest(1, v_rounds * v_visit.weight - greatest(
            v_visit.running, CASE v_visit.ring_position WHEN c_cursor.ring_position THEN c_cursor.turn_used END
        ));
    END LOOP;
    plan := ROW(v_visits, v_shares, false, v_is_whole, c_in_lap, v_next_end);
    borrowers := v_read.borrowers;
END
$tenantfair_next_turns$;

-- The next visits of a call, and the most starts that each may get.
CREATE TYPE tenantfair_plan AS (
    visits       tenantfair_visit[],
    shares       integer[],
    is_loan      boolean,
    -- Whether these are all the positions that can take a turn.
    is_whole     boolean,
    -- How many of the visits belong to the current lap, and where the next lap ends.
    in_lap       integer,
    next_lap_end bigint
);
