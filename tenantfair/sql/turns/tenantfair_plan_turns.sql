-- Whose turn it is: walks the ring from the cursor and divides the demand. It never reads a queued run.

-- Plans the next visits after the cursor: at most p_limit, and at most once around the ring.
--
-- A turn is as many starts as the tenant's weight, less its live claims where slots are shared. If the demand covers
-- several rounds of the whole ring, up to eight are served at once, and a ring of one gets all of them.
--
-- A lap ends 32 positions after the highest one that existed when it began, so new tenants cannot prolong it for ever.
--
-- If no tenant can take a turn, the plan has no shares. Its visits are then the borrowers that it has passed.
-- p_share is that of tenantfair_scan.
CREATE OR REPLACE FUNCTION tenantfair_plan_turns(
    p_cursor tenantfair_cursor, p_demand integer, p_limit integer, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_plan_turns$
DECLARE
    -- A turn that is not over comes first.
    c_after  CONSTANT bigint := p_cursor.ring_position - (p_cursor.turn_used > 0)::integer;
    v_read   tenantfair_visit[] := tenantfair_scan(c_after, p_cursor.lap_end, p_limit, false, p_share, p_request);
    v_visits tenantfair_visit[] := tenantfair_without_borrowers(v_read);
    c_in_lap CONSTANT integer := cardinality(v_visits);
    v_wrapped  tenantfair_visit[];
    v_is_anew  boolean;
    v_next_end bigint;
    v_is_whole boolean;
    v_rounds   integer := 1;
    v_visit    tenantfair_visit;
    v_shares   integer[];
BEGIN
    IF c_in_lap < p_limit THEN
        v_next_end := tenantfair_lap_end();
        -- With nothing left in this lap, the next one reaches the tenants beyond its end, if there are any.
        v_is_anew := c_in_lap = 0 AND v_next_end <> p_cursor.lap_end;
        v_wrapped := tenantfair_scan(
            0, CASE WHEN v_is_anew THEN v_next_end ELSE c_after END, p_limit - c_in_lap, false, p_share, p_request
        );
        v_visits := v_visits || tenantfair_without_borrowers(v_wrapped);
        v_is_whole := cardinality(v_visits) < p_limit AND (c_in_lap = 0 OR v_next_end - 32 <= p_cursor.lap_end);
        IF v_is_whole AND p_share = 'starts' AND p_cursor.turn_used = 0 AND v_visits <> '{}' THEN
            v_rounds := greatest(1, least(
                CASE WHEN cardinality(v_visits) > 1 THEN 8 END,
                p_demand / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)
            ));
        END IF;
    END IF;
    FOREACH v_visit IN ARRAY v_visits LOOP
        -- A weight that was lowered during a turn leaves it one more start.
        v_shares := v_shares || greatest(1, v_rounds * v_visit.weight - greatest(
            v_visit.running, CASE v_visit.ring_position WHEN p_cursor.ring_position THEN p_cursor.turn_used END
        ));
    END LOOP;
    IF v_shares IS NULL THEN
        v_visits := CASE WHEN v_is_anew THEN v_wrapped ELSE v_wrapped || v_read END;
    END IF;
    RETURN ROW(v_visits, v_shares, false, v_is_whole, c_in_lap, v_next_end)::tenantfair_plan;
END
$tenantfair_plan_turns$;

-- The visits that take a turn, in their order.
CREATE OR REPLACE FUNCTION tenantfair_without_borrowers(p_visits tenantfair_visit[])
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_without_borrowers$
DECLARE
    v_visit  tenantfair_visit;
    v_others tenantfair_visit[] := '{}';
BEGIN
    FOREACH v_visit IN ARRAY p_visits LOOP
        CONTINUE WHEN tenantfair_is_borrower(v_visit.running, v_visit.weight);
        v_others := v_others || v_visit;
    END LOOP;
    RETURN v_others;
END
$tenantfair_without_borrowers$;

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
