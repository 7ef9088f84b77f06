-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_claim(
    p_now            timestamptz,
    p_expired_before timestamptz,
    p_demand         integer,
    p_max_attempts   integer,
    p_preference     text,
    p_trace          boolean
)
    RETURNS TABLE (
        row_kind        text,
        error_reason    text,
        -- a lease, or a poisoned run
        run_id          uuid,
        tenant_id       text,
        task_path       text,
        args            jsonb,
        kwargs          jsonb,
        state           jsonb,
        signals         jsonb,
        checkpoint_seq  bigint,
        failures        integer,
        retry_limit     integer,
        abandons        integer,
        queue_name      text,
        backend         text,
        enqueued_at     timestamptz,
        started_at      timestamptz,
        errors          jsonb,
        worker_ids      jsonb,
        claim_token     uuid,
        claimed_at      timestamptz,
        claim_attempt   integer,
        poisoned_at     timestamptz,
        poison_reason   text,
        work_class      text,
        eligible_at     timestamptz,
        -- the call, and where in its walk the row belongs
        call_token      uuid,
        transaction_id  bigint,
        demand          integer,
        visit_ordinal   integer,
        outcome_ordinal integer,
        laps_before     bigint,
        cursor_before   bigint,
        laps_after      bigint,
        cursor_after    bigint,
        ring_position   bigint,
        scope_key       text,
        disposition     text,
        outcome_count   integer,
        epoch_delta     bigint,
        inspections     integer,
        denials         jsonb
    )
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_claim$
BEGIN
    RETURN QUERY SELECT * FROM tenantfair_claim_queues(
        -- The caller must pass a time, so null is refused like any other that is not finite.
        coalesce(p_now, 'infinity'), p_expired_before, p_demand, p_max_attempts, p_preference, p_trace, NULL, 0
    );
END
$tenantfair_claim$;

CREATE OR REPLACE FUNCTION tenantfair_claim_queues(
    p_now            timestamptz,
    p_expired_before timestamptz,
    p_demand         integer,
    p_max_attempts   integer,
    p_preference     text,
    p_trace          boolean,
    p_queues         text[],
    p_reserve        integer
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    -- Every lookup is an ordered index probe. These settings rule out other plans, whatever the statistics say.
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_claim_queues$
DECLARE
    c_timeout CONSTANT text := current_setting('lock_timeout');
    c_reads_clock CONSTANT boolean := p_now IS NULL AND p_expired_before IS NULL;
    v_call    tenantfair_claim_row;
    v_locked  record;
    v_request tenantfair_request;
    v_setting text;
BEGIN
    IF (
        (c_reads_clock OR isfinite(p_now) AND p_expired_before <= p_now)
        AND p_demand > 0 AND p_max_attempts > 0 AND p_reserve >= 0
        AND p_trace IS NOT NULL AND coalesce(p_preference, 'ready') IN ('ready', 'expired')
    ) IS NOT TRUE THEN
        RAISE EXCEPTION 'tenantfair_claim needs a finite now, a cutoff not after it, positive demand and attempts, '
            'a preference of ready, expired or null, a trace flag, and a reserve that is not negative'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF p_queues IS NOT NULL THEN
        -- One set has one cursor, however it is spelled.
        p_queues := ARRAY (SELECT DISTINCT name COLLATE "C" FROM unnest(p_queues) AS name ORDER BY 1);
        IF p_queues = '{}' OR ('' <> ALL (p_queues)) IS NOT TRUE THEN
            RAISE EXCEPTION 'tenantfair_claim_queues needs null or the names of one or more queues'
                USING ERRCODE = 'invalid_parameter_value';
        END IF;
    END IF;

    IF c_timeout = '0' OR c_timeout::interval > interval '250 milliseconds' THEN
        v_setting := set_config('lock_timeout', '250ms', true);
    END IF;
    v_locked := tenantfair_lock_policy();
    v_call.call_token := gen_random_uuid();
    v_call.transaction_id := pg_current_xact_id_if_assigned()::text::bigint;
    v_call.demand := p_demand;
    v_call.outcome_count := 0;
    IF v_locked.refusal IS NULL THEN
        IF c_reads_clock THEN
            p_now := clock_timestamp();
            p_expired_before := p_now - make_interval(secs => (v_locked.policy).lease_seconds);
        END IF;
        v_call.row_kind := 'call';
        v_call.inspections := 0;
        v_call.denials :=
            '{"partition_lock_skip": 0, "empty_page": 0, "lock_miss": 0, "stale": 0, "cap_debt_denial": 0, "denied": 0}';
        v_request := ROW(
            p_now, tenantfair_cutoff((v_locked.policy).lease_recovery, p_expired_before), p_demand, p_max_attempts,
            p_preference, p_queues
        );
        IF (v_locked.policy).queue_limits = '{}' OR NOT (v_locked.policy).queue_limits ?| p_queues THEN
            RETURN QUERY
            SELECT * FROM tenantfair_walk(v_request, p_reserve, p_trace, v_locked.policy, v_locked.version, v_call);
        ELSE
            RETURN QUERY SELECT * FROM tenantfair_walk_sets(v_request, p_reserve, p_trace, v_locked.policy, v_call);
        END IF;
    ELSE
        v_call.row_kind := 'error';
        v_call.error_reason := v_locked.refusal;
        v_call.disposition := v_locked.phase;
        v_call.epoch_delta := 0;
        RETURN NEXT v_call;
    END IF;
    v_setting := set_config('lock_timeout', c_timeout, true);
END
$tenantfair_claim_queues$;

CREATE OR REPLACE FUNCTION tenantfair_plan_loans(
    p_demand integer, p_limit integer, p_excluded bigint[], p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_plan_loans$
BEGIN
    RETURN tenantfair_rank_loans(
        tenantfair_scan(0, tenantfair_lap_end(), NULL, true, 'loans', p_request), p_demand, p_limit, p_excluded, p_request
    );
END
$tenantfair_plan_loans$;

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

CREATE OR REPLACE FUNCTION tenantfair_scan(
    p_after bigint, p_until bigint, p_limit integer, p_borrowers boolean, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
AS $tenantfair_scan$
DECLARE
    v_queues text[] := p_request.queues;
    -- The borrowers that tenantfair_walk_sets keeps from this walk.
    c_passed CONSTANT bigint[] := nullif(current_setting('tenantfair.passed', true), '')::bigint[];
    v_visit  tenantfair_visit;
    v_visits tenantfair_visit[] := '{}';
    v_others integer := 0;
    c_positions NO SCROLL CURSOR FOR
        SELECT
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at,
            -- Nudges pile up on a tenant that always has work, so a visit that finds 64 parks it. Before a loan,
            -- tenantfair_untidy_positions has seen to that.
            NOT p_borrowers AND part.scope_key IS NOT NULL AND NOT tenantfair_is_borrower(part.running, part.weight)
            AND EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(nudge.era) = 0
                    AND nudge.ring_position = ring.ring_position
                OFFSET 63
            )
        FROM tenantfair_ring(p_after, p_until, v_queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS place ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE
                    WHEN p_share = 'starts' THEN NULL
                    WHEN group_key IS NOT NULL THEN tenantfair_running(scope_key, p_request)
                    -- A turn passes a borrower, however many claims it has.
                    ELSE cardinality(ARRAY (
                        SELECT true FROM tenantfair_live_claims(place.scope_key, p_request)
                        LIMIT CASE WHEN p_share <> 'loans' THEN weight END
                    ))
                END AS running
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE CASE
            WHEN (ring.ring_position = ANY (c_passed)) IS NOT TRUE THEN true
            -- One of its runs may have ended since, and a tenant below its share is never passed.
            WHEN p_share <> 'starts' THEN NOT tenantfair_is_borrower(part.running, part.weight)
            ELSE part.weight > tenantfair_running(place.scope_key, ROW(NULL, p_request.expired_before, 1, 1, NULL, NULL))
        END;
BEGIN
    -- Gives the cursor a unique name, which none of the caller's cursors has.
    c_positions := NULL;
    IF v_queues IS NULL AND tenantfair_queue_limits() <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues(tenantfair_queue_limits());
    END IF;
    -- Row by row, because each row that is read locks a partition.
    OPEN c_positions;
    WHILE (v_others < p_limit) IS NOT FALSE LOOP
        FETCH c_positions INTO v_visit;
        EXIT WHEN NOT FOUND;
        IF tenantfair_is_borrower(v_visit.running, v_visit.weight) THEN
            v_visits := v_visits || v_visit;
        ELSIF NOT p_borrowers THEN
            v_visits := v_visits || v_visit;
            v_others := v_others + 1;
        END IF;
    END LOOP;
    CLOSE c_positions;
    RETURN v_visits;
END
$tenantfair_scan$;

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
