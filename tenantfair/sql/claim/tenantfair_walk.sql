-- The claim: leases up to p_demand runs of p_queues (null: all queues). internals/claim.md describes it.
--
-- Returns one `outcome` row for each leased or poisoned run, with p_trace one `inspection` row for each visit, and one
-- `call` row; or, if the call is refused, one `error` row alone. p_reserve is the part of the demand that is not lent.
--
-- Lock order: the advisory lock, the policy row (held to the end of the transaction), partitions, runs. Partitions
-- and runs are only taken SKIP LOCKED, and FOR NO KEY UPDATE, which does not conflict with a host's foreign keys.

-- Wakes the tenants whose alarms are due, then serves turns, then loans, until the demand is filled, the budget is
-- used up, or nothing is left. The call row's disposition says which: `filled`, `budget` or `exhausted`. In
-- the last case its `eligible_at` is the next alarm.
CREATE OR REPLACE FUNCTION tenantfair_walk(
    p_request tenantfair_request, p_reserve integer, p_trace boolean, p_policy tenantfair_policy, p_policy_row tid,
    p_call tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
AS $tenantfair_walk$
DECLARE
    v_call    tenantfair_claim_row := p_call;
    v_cursor  tenantfair_cursor := tenantfair_load_cursor(p_policy, p_request.queues);
    v_demand  integer := least(p_request.demand, 256);
    v_grants  integer := 32;
    v_alarms  bigint[];
    v_plan    tenantfair_plan;
    v_picked  tenantfair_picked;
    v_ended   record;
    v_denials text[];
    v_untidy  bigint[];
    v_parked  boolean;
    v_lends   boolean := false;
    v_refused bigint[] := '{}';
    v_members text[];
    -- Whether there may be work that this call has not looked at.
    v_is_cut  boolean;
    v_timers  bigint;
    v_is_empty boolean;
    -- Whether the last plan has brought every waiting tenant up to its share.
    v_all_borrow boolean;
    -- The borrowers that an empty plan of turns has read, while nothing has changed since.
    v_borrowers tenantfair_visit[];
    v_count   integer;
    v_done    boolean;
BEGIN
    -- For the triggers of a certificate: what this call was asked for, and which commits it is sure to see.
    v_done := set_config('tenantfair.claim', json_build_array(pg_current_snapshot(), p_request)::text, true) IS NULL;
    -- What tenantfair_pick_runs has kept from an earlier walk of this transaction is out of date.
    v_done := set_config('tenantfair.kept', '', true) IS NULL;
    v_call.laps_before := v_cursor.laps;
    v_call.cursor_before := v_cursor.ring_position;
    v_call.cursor_after := v_cursor.ring_position;
    -- step: take_alarms
    SELECT array_agg(ring_position), count(*) - count(recheck_since) INTO v_alarms, v_timers
    FROM tenantfair_due_alarms(p_request.now, p_request.expired_before, p_policy.scan_budget)
    WHERE NOT p_policy.paused;
    v_parked := v_alarms IS NOT NULL;
    -- Rechecks that are left over do not keep the call from lending.
    v_is_cut := v_timers >= p_policy.scan_budget;
    IF v_parked THEN
        PERFORM tenantfair_park(
            ARRAY (SELECT DISTINCT unnest(v_alarms)), p_policy, p_request.now, p_request.expired_before
        );
    END IF;

    v_call.disposition := CASE WHEN p_policy.paused THEN 'exhausted' END;
    WHILE v_call.disposition IS NULL LOOP
        -- step: plan
        IF v_plan.is_whole THEN
            -- Often the last plan's tenants are all parked now. One lookup shows that for less than the plans would cost.
            v_is_empty := tenantfair_next_nudged(0, 9223372036854775807, NULL, tenantfair_eras()) IS NULL;
        END IF;
        IF v_is_empty THEN
            -- Neither turns nor loans are left.
            v_plan := NULL;
            v_lends := true;
        ELSIF v_all_borrow OR v_lends AND v_demand <= p_reserve THEN
            -- This plan would be empty, and making it would read every borrower.
            v_plan := NULL;
            v_all_borrow := false;
        ELSIF v_lends AND v_borrowers IS NOT NULL THEN
            v_plan := tenantfair_rank_loans(v_borrowers, v_demand - p_reserve, v_grants, v_refused, p_request);
            v_borrowers := NULL;
        ELSIF v_lends THEN
            v_plan := tenantfair_plan_loans(v_demand - p_reserve, v_grants, v_refused, p_request);
        ELSE
            -- Plan as many positions as the demand. After a visit without a grant, plan as many as the budget allows.
            v_count := least(CASE WHEN v_refused = '{}' THEN v_demand END, v_grants, p_policy.scan_budget - v_call.inspections);
            v_plan := tenantfair_plan_turns(
                v_cursor, v_demand, v_count,
                CASE WHEN p_policy.share = 'slots' AND v_demand > p_reserve THEN 'loans' ELSE p_policy.share END, p_request
            );
            IF v_plan.shares IS NULL AND p_policy.share = 'slots' AND tenantfair_are_tidy(v_plan.visits) THEN
                v_borrowers := v_plan.visits;
            END IF;
        END IF;

        v_done := v_plan.shares IS NULL;
        IF NOT v_done THEN
            -- step: pick
            v_picked := tenantfair_pick_runs(v_plan, v_demand, p_policy, p_request);
            v_count := coalesce(cardinality(v_picked.picks), 0);
            v_demand := v_demand - v_count;
            v_is_cut := v_is_cut OR ('cut_short' = ANY (v_picked.misses)) IS TRUE;
            IF v_picked.served IS NOT NULL THEN
                -- Read before the rows are updated and get other tids.
                v_members := ARRAY (SELECT scope_key FROM tenantfair_partition WHERE ctid = ANY (v_picked.served));
            END IF;
            IF v_count > 0 OR v_picked.served IS NOT NULL THEN
                -- step: lease
                RETURN QUERY SELECT * FROM tenantfair_lease_runs(
                    v_plan, v_picked, p_policy, p_request.now, p_request.queues, v_call
                );
            END IF;
            IF v_picked.served IS NOT NULL THEN
                PERFORM tenantfair_refresh(NULL, v_members, p_policy, p_request);
            END IF;
            v_ended := tenantfair_end_visits(v_plan, v_picked, v_demand = 0, p_policy, p_request);
            v_denials := v_ended.denials;
            IF p_trace THEN
                RETURN QUERY SELECT * FROM tenantfair_trace_rows(v_plan, v_picked, v_denials, v_call);
            END IF;
            IF NOT v_lends THEN
                IF v_plan.is_whole AND p_policy.share = 'slots' AND v_picked.granted = v_plan.shares
                    AND v_cursor.turn_used = 0 AND v_ended.has_moved IS NOT TRUE
                THEN
                    v_all_borrow := NOT EXISTS (SELECT FROM unnest(v_picked.picks) WHERE is_poison);
                END IF;
                v_cursor := tenantfair_advance(v_cursor, v_plan, v_picked, v_demand = 0);
            END IF;

            FOR i IN 1..v_picked.visited LOOP
                IF v_denials[i] IS NULL THEN
                    v_grants := v_grants - 1;
                ELSE
                    v_call.denials[v_denials[i]] := to_jsonb(coalesce(v_call.denials[v_denials[i]]::integer, 0) + 1);
                    v_refused := v_refused || (v_plan.visits[i]).ring_position;
                END IF;
            END LOOP;
            v_call.outcome_count := v_call.outcome_count + v_count;
            v_call.inspections := v_call.inspections + v_picked.visited;
            v_call.cursor_after := v_cursor.ring_position;
            v_done := v_plan.is_whole IS TRUE AND v_count = 0 AND v_ended.has_moved IS NOT TRUE;
        END IF;

        IF v_done AND NOT v_lends AND p_policy.share = 'slots' AND v_borrowers IS NULL THEN
            v_untidy := tenantfair_untidy_positions();
            IF v_untidy <> '{}' THEN
                v_parked := true;
                v_done := NOT tenantfair_has_moved(
                    v_untidy, tenantfair_park(v_untidy, p_policy, p_request.now, p_request.expired_before)
                );
            END IF;
        END IF;

        IF v_demand = 0 THEN
            v_call.disposition := 'filled';
        ELSIF v_grants = 0 OR v_done AND v_is_cut
            OR NOT v_done AND NOT v_lends AND v_call.inspections >= p_policy.scan_budget
        THEN
            v_call.disposition := 'budget';
        ELSIF v_done AND NOT v_lends AND p_policy.share = 'slots' THEN
            -- No tenant below its share is waiting.
            v_lends := true;
        ELSIF v_done AND cardinality(v_alarms) - v_timers >= p_policy.scan_budget THEN
            v_call.disposition := 'budget';
        ELSIF v_done THEN
            v_call.disposition := 'exhausted';
            -- No tenant waits for this lap to end, so the next call may give it a new end.
            v_cursor.lap_end := NULL;
            v_call.eligible_at := tenantfair_next_alarm(p_request.now);
        END IF;
    END LOOP;

    IF v_call.outcome_count = 0 AND v_call.inspections >= p_policy.scan_budget THEN
        PERFORM tenantfair_drop_nudges(v_cursor.ring_position);
    END IF;
    IF v_timers >= p_policy.scan_budget THEN
        PERFORM tenantfair_drop_timers(p_request.now);
    END IF;
    IF v_call.inspections > 0 OR v_parked THEN
        -- step: save_cursor
        v_done := tenantfair_save_cursor(v_cursor, p_policy_row, p_request.now);
    END IF;
    v_call.laps_after := v_cursor.laps;
    RETURN NEXT v_call;
END
$tenantfair_walk$;

-- Parks the visited tenants that may have nothing left, and returns why each visit without a grant had none.
-- `has_moved` says that this may have put another position on the walk.
CREATE OR REPLACE FUNCTION tenantfair_end_visits(
    p_plan tenantfair_plan, p_picked tenantfair_picked, p_is_filled boolean, p_policy tenantfair_policy,
    p_request tenantfair_request, OUT denials text[], OUT has_moved boolean
)
    LANGUAGE plpgsql
AS $tenantfair_end_visits$
DECLARE
    v_parked  bigint[];
    v_reasons jsonb;
BEGIN
    FOR i IN 1..p_picked.visited LOOP
        IF p_picked.is_spent[i] OR (p_plan.visits[i]).is_untidy
            OR p_picked.granted[i] < p_plan.shares[i] AND NOT (p_is_filled AND i = p_picked.visited)
        THEN
            v_parked := v_parked || (p_plan.visits[i]).ring_position;
        END IF;
    END LOOP;
    IF v_parked IS NULL THEN
        RETURN;
    END IF;
    v_reasons := tenantfair_park(v_parked, p_policy, p_request.now, p_request.expired_before);
    has_moved := tenantfair_has_moved(v_parked, v_reasons);
    FOR i IN 1..p_picked.visited LOOP
        CONTINUE WHEN p_picked.granted[i] > 0;
        denials[i] := coalesce(
            CASE WHEN (p_plan.visits[i]).is_skipped THEN 'partition_lock_skip' END,
            nullif(p_picked.misses[i], 'cut_short'),
            replace(v_reasons ->> (p_plan.visits[i]).ring_position::text, 'at_cap', 'cap_debt_denial'),
            'empty_page'
        );
    END LOOP;
END
$tenantfair_end_visits$;

-- Whether parking p_positions, which returned p_reasons, followed a tenant to another position.
CREATE OR REPLACE FUNCTION tenantfair_has_moved(p_positions bigint[], p_reasons jsonb)
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_has_moved$
    SELECT (p_reasons - p_positions::text[] <> '{}') IS TRUE
$tenantfair_has_moved$;

-- The inspection rows of one plan. p_call is the call row before the plan.
CREATE OR REPLACE FUNCTION tenantfair_trace_rows(
    p_plan tenantfair_plan, p_picked tenantfair_picked, p_denials text[], p_call tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_trace_rows$
DECLARE
    v_row tenantfair_claim_row;
BEGIN
    v_row.row_kind := 'inspection';
    v_row.call_token := p_call.call_token;
    v_row.transaction_id := p_call.transaction_id;
    v_row.demand := p_call.demand;
    v_row.cursor_after := p_call.cursor_after;
    FOR i IN 1..p_picked.visited LOOP
        v_row.visit_ordinal := p_call.inspections + i;
        v_row.ring_position := (p_plan.visits[i]).ring_position;
        v_row.scope_key := (p_plan.visits[i]).scope_key;
        v_row.cursor_before := v_row.cursor_after;
        v_row.cursor_after := CASE WHEN p_plan.is_loan THEN v_row.cursor_before ELSE v_row.ring_position END;
        v_row.disposition := coalesce(p_denials[i], 'grant');
        v_row.outcome_count := p_picked.granted[i];
        v_row.epoch_delta := least(p_picked.granted[i], 1);
        RETURN NEXT v_row;
    END LOOP;
END
$tenantfair_trace_rows$;
