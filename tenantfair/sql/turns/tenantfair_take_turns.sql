-- Serves turns until the demand or a budget is used up, or no tenant waits for one. `is_done` tells the last case.
CREATE OR REPLACE FUNCTION tenantfair_take_turns(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_take_turns$
DECLARE
    v_next   record;
    v_plan   tenantfair_plan;
    v_untidy bigint[];
BEGIN
    p_call.is_done := false;
    WHILE NOT p_call.is_done AND least(p_call.demand_left, p_call.grants_left, p_call.visits_left) > 0 LOOP
        -- step: plan
        v_next := tenantfair_next_turns(p_call);
        v_plan := v_next.plan;
        p_call.borrowers := v_next.borrowers;
        p_call := tenantfair_serve(p_call, v_plan);
        CONTINUE WHEN NOT v_plan.is_whole OR p_call.demand_left = 0;

        IF NOT p_call.has_read_all AND tenantfair_next_nudged(0, 9223372036854775807, NULL, tenantfair_eras()) IS NULL THEN
            -- The plan has parked the last tenant. One lookup shows that for less than the next plan would cost.
            p_call.borrowers := '{}';
            p_call.has_read_all := true;
            p_call.is_done := true;
        ELSIF p_call.is_done AND (p_call.policy).share = 'slots' THEN
            -- Borrowers get no visit, so their nudges are tidied here. That can put another tenant on the walk.
            -- An empty plan has just read every borrower, so it is enough to check those.
            p_call.is_tidy := p_call.is_tidy OR v_plan.shares IS NULL AND tenantfair_are_tidy(p_call.borrowers);
            EXIT WHEN p_call.is_tidy;
            v_untidy := tenantfair_untidy_positions();
            EXIT WHEN v_untidy = '{}';
            p_call.is_done := NOT tenantfair_has_moved(
                v_untidy, tenantfair_park(v_untidy, p_call.policy, (p_call.walk).now, (p_call.walk).expired_before)
            );
            p_call.borrowers := ARRAY (SELECT own FROM unnest(p_call.borrowers) AS own WHERE ring_position <> ALL (v_untidy));
            p_call.has_read_all := false;
            p_call.has_parked := true;
        END IF;
    END LOOP;
    p_call.is_done := p_call.is_done AND NOT p_call.is_cut;
    RETURN p_call;
END
$tenantfair_take_turns$;
