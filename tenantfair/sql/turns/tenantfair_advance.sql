-- The cursor after the visits of a plan. The last turn stays open if the demand was filled before it was over.
CREATE OR REPLACE FUNCTION tenantfair_advance(
    p_cursor tenantfair_cursor, p_plan tenantfair_plan, p_picked tenantfair_picked, p_is_filled boolean
)
    RETURNS tenantfair_cursor
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_advance$
DECLARE
    c_last     CONSTANT integer := p_picked.visited;
    c_position CONSTANT bigint := (p_plan.visits[c_last]).ring_position;
BEGIN
    RETURN ROW(
        p_cursor.queues,
        c_position,
        p_cursor.laps + (c_last > p_plan.in_lap)::integer,
        CASE WHEN c_last > p_plan.in_lap THEN p_plan.next_lap_end ELSE p_cursor.lap_end END,
        CASE
            WHEN NOT p_is_filled OR p_picked.granted[c_last] = p_plan.shares[c_last] THEN 0
            WHEN c_position = p_cursor.ring_position THEN p_picked.granted[c_last] + p_cursor.turn_used
            ELSE p_picked.granted[c_last]
        END
    )::tenantfair_cursor;
END
$tenantfair_advance$;
