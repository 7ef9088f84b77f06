-- Ends a walk in `queue_set`, and charges its grants to that set.
CREATE OR REPLACE FUNCTION tenantfair_end_set_walk(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_end_set_walk$
DECLARE
    c_earlier CONSTANT integer := cardinality(p_call.outcomes) - ((p_call.walk).demand - p_call.demand_left);
    v_set     tenantfair_set := p_call.queue_set;
    v_policy  tenantfair_policy := p_call.policy;
    v_granted record;
    v_stored  record;
BEGIN
    p_call := tenantfair_end_walk(p_call);
    IF p_call.disposition = 'budget' THEN
        p_call.has_more := true;
        -- A walk that has used up its grants or its scan budget may have left a tenant below its share waiting.
        p_call.may_lend := p_call.may_lend
            AND v_policy.scan_budget - p_call.visits_left < least(tenantfair_max_grants(), v_policy.scan_budget);
    END IF;
    IF cardinality(p_call.outcomes) > c_earlier THEN
        SELECT array_agg(run_id) AS runs, bool_or(is_poison) AS has_poison INTO v_granted FROM unnest(p_call.outcomes[c_earlier + 1:]);
        -- Poison frees a slot, which the tenant may want in a set that has had its walk.
        p_call.has_more := p_call.has_more OR v_granted.has_poison;
        IF c_earlier = 0 THEN
            v_policy.queue_order := (v_policy.queue_order - v_set.key) || to_jsonb(v_set.key);
        END IF;
        IF v_set.name <> '' THEN
            v_policy.queue_buckets := tenantfair_spend_queue(v_set.name, v_granted.runs, v_policy, (p_call.walk).now);
            SELECT room, opens_at INTO v_set.room, v_set.opens_at
            FROM tenantfair_queue_allowance(v_set.name, v_policy, (p_call.walk).now, (p_call.walk).expired_before);
            p_call.queue_set := v_set;
            p_call.eligible_at := least(p_call.eligible_at, CASE v_set.room WHEN 0 THEN v_set.opens_at END);
        END IF;
        IF (v_policy.queue_order, v_policy.queue_buckets) <> ((p_call.policy).queue_order, (p_call.policy).queue_buckets) THEN
            UPDATE tenantfair_policy SET queue_order = v_policy.queue_order, queue_buckets = v_policy.queue_buckets
            WHERE ctid = (SELECT ctid FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1);
        END IF;
    END IF;
    -- The next walk needs the policy as it is stored, with its own share and its cursor.
    SELECT stored AS policy, stored.ctid AS version INTO v_stored FROM tenantfair_policy AS stored
    WHERE stored.id >= 1 ORDER BY stored.id DESC LIMIT 1;
    IF v_stored.version <> p_call.policy_row AND pg_current_snapshot()::text <> p_call.snapshot THEN
        -- The bound counts each walk that stores its cursor as one claim. So the next must see what others have committed.
        p_call.snapshot := pg_current_snapshot()::text;
        p_call.borrowers := '{}';
        p_call.is_tidy := false;
        p_call.has_more_alarms := EXISTS (SELECT FROM tenantfair_due_alarms((p_call.walk).now, (p_call.walk).expired_before, 1));
    END IF;
    p_call.policy := v_stored.policy;
    p_call.policy_row := v_stored.version;
    RETURN p_call;
END
$tenantfair_end_set_walk$;
