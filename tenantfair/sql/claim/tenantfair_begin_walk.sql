-- Begins a walk that asks for p_demand runs of p_queues.
CREATE OR REPLACE FUNCTION tenantfair_begin_walk(p_call tenantfair_call, p_queues text[], p_demand integer)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_begin_walk$
DECLARE
    v_walk    tenantfair_request := p_call.request;
    v_ignored text;
BEGIN
    v_walk.queues := p_queues;
    v_walk.demand := p_demand;
    -- The triggers of a certificate read this.
    v_ignored := set_config('tenantfair.claim', json_build_array(p_call.snapshot, v_walk)::text, true);
    p_call.walk := v_walk;
    p_call.origin := tenantfair_load_cursor(p_call.policy, p_queues);
    p_call.cursor := p_call.origin;
    p_call.demand_left := p_demand;
    p_call.grants_left := tenantfair_max_grants();
    p_call.visits_left := (p_call.policy).scan_budget;
    p_call.passed := '{}';
    p_call.refused := '{}';
    p_call.spare_runs := NULL;
    p_call.has_parked := false;
    p_call.is_cut := false;
    p_call.has_read_all := false;
    RETURN p_call;
END
$tenantfair_begin_walk$;

-- Says why the walk has stopped, and stores its cursor.
CREATE OR REPLACE FUNCTION tenantfair_end_walk(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_end_walk$
DECLARE
    v_ignored boolean;
BEGIN
    IF p_call.demand_left = 0 THEN
        p_call.disposition := 'filled';
    ELSIF p_call.is_done AND NOT p_call.has_more_alarms THEN
        p_call.disposition := 'exhausted';
        -- No tenant waits for this lap to end, so the next call may give it a new end.
        p_call.cursor.lap_end := NULL;
    ELSE
        p_call.disposition := 'budget';
    END IF;
    IF p_call.visits_left <= 0 AND p_call.demand_left = (p_call.walk).demand THEN
        PERFORM tenantfair_drop_nudges((p_call.cursor).ring_position);
    END IF;
    IF p_call.has_parked OR p_call.visits_left < (p_call.policy).scan_budget THEN
        -- step: save_cursor
        v_ignored := tenantfair_save_cursor(p_call.cursor, p_call.policy_row, (p_call.walk).now);
        p_call.has_changed := true;
    END IF;
    RETURN p_call;
END
$tenantfair_end_walk$;
