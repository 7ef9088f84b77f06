-- Parks anew the tenants whose alarms are due, which puts those that can start a run on the walk.
CREATE OR REPLACE FUNCTION tenantfair_wake(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_wake$
DECLARE
    c_budget CONSTANT integer := (p_call.policy).scan_budget;
    c_walk   CONSTANT tenantfair_request := p_call.walk;
    v_due    record;
BEGIN
    IF NOT p_call.has_more_alarms THEN
        RETURN p_call;
    END IF;
    -- step: take_alarms
    SELECT array_agg(ring_position) AS positions, count(*) - count(recheck_since) AS timers, count(recheck_since) AS rechecks
    INTO v_due FROM tenantfair_due_alarms(c_walk.now, c_walk.expired_before, c_budget);
    p_call.has_more_alarms := greatest(v_due.timers, v_due.rechecks) >= c_budget;
    IF v_due.positions IS NOT NULL THEN
        PERFORM tenantfair_park(ARRAY (SELECT DISTINCT unnest(v_due.positions)), p_call.policy, c_walk.now, c_walk.expired_before);
        p_call.has_parked := true;
    END IF;
    -- Timers that are left over keep the walk from lending. Rechecks do not.
    IF v_due.timers >= c_budget THEN
        p_call.is_cut := true;
        PERFORM tenantfair_drop_timers(c_walk.now);
    END IF;
    RETURN p_call;
END
$tenantfair_wake$;
