-- The claim where queues have limits. It calls tenantfair_walk for each set, with the demand cut to the set's room.
-- Where slots are shared, those walks lend nothing, and further rounds lend across all sets. internals/claim.md
-- describes it.
--
-- The walks' call rows are added up to one, and so are their cursors: the sum advances whenever one of them does.
CREATE OR REPLACE FUNCTION tenantfair_walk_sets(
    p_request tenantfair_request, p_reserve integer, p_trace boolean, p_policy tenantfair_policy, p_call tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
AS $tenantfair_walk_sets$
DECLARE
    c_rounds     CONSTANT integer := 8;
    v_left       integer := least(p_request.demand, 256);
    v_kept       integer := p_reserve;
    v_may_lend   boolean := p_policy.share = 'slots' AND NOT p_policy.paused;
    v_policy     tenantfair_policy := p_policy;
    v_request    tenantfair_request := p_request;
    v_call       tenantfair_claim_row := p_call;
    v_row        tenantfair_claim_row;
    v_set        record;
    v_limit      record;
    v_scarce     record;
    v_runs       uuid[];
    v_passed     bigint[];
    v_spent      jsonb := '{}';
    v_setting    text;
    v_has_more   boolean := false;
    v_has_parked boolean := false;
BEGIN
    SELECT 0, 0, 0, 0 INTO v_call.laps_before, v_call.cursor_before, v_call.laps_after, v_call.cursor_after;
    FOR v_round IN 0..c_rounds LOOP
        IF v_round > 0 THEN
            EXIT WHEN NOT v_may_lend OR v_left <= v_kept OR v_call.disposition IS NOT NULL;
            v_has_more := v_has_more OR v_round = c_rounds;
        END IF;
        IF v_round = 1 THEN
            v_has_parked := tenantfair_name_nudges(p_request, v_policy) OR v_has_parked;
            v_kept := v_kept + tenantfair_kept_for_tokens(v_left - v_kept, p_request, v_policy);
        END IF;

        FOR v_set IN
            SELECT own.name, own.key, own.is_scarce, step.*
            FROM tenantfair_sets(p_request, v_policy, v_left - v_kept) WITH ORDINALITY AS own
            JOIN LATERAL (
                -- A scarce limit is shared by starts. By slots, nearly all of it would go to the shortest runs. This walk
                -- has a cursor of its own, because borrowers must not lose their turns while only the reserve is free.
                SELECT 'limit', ARRAY[own.name], NULL::integer, NULL::bigint[], NULL::bigint[]
                WHERE v_round = 0 AND own.name <> '' AND p_policy.share = 'slots'
                UNION ALL
                SELECT 'turns', own.queues, NULL, NULL, NULL WHERE v_round = 0
                UNION ALL
                SELECT 'loans', own.queues, loans, takers, passed
                FROM tenantfair_divide_loans(v_left - v_kept, v_spent, p_request, v_policy)
                WHERE v_round > 0 AND set_name = own.name
            ) AS step (serves, queues, loans, takers, passed) ON true
            ORDER BY own.ordinality, step.serves = 'turns'
        LOOP
            IF v_round = 0 THEN
                SELECT v_call.laps_before + laps, v_call.cursor_before + ring_position
                INTO v_call.laps_before, v_call.cursor_before
                FROM tenantfair_load_cursor(p_policy, v_set.queues);
            END IF;
            CONTINUE WHEN v_left = 0 OR v_call.disposition IS NOT NULL OR p_policy.paused;
            CONTINUE WHEN v_set.serves = 'limit' AND NOT (v_set.is_scarce AND v_left > v_kept);
            v_request.queues := v_set.queues;
            v_request.demand := coalesce(v_set.loans, v_left);
            v_passed := v_set.passed;

            IF v_set.name <> '' THEN
                v_limit := tenantfair_queue_allowance(v_set.name, v_policy, p_request.now, p_request.expired_before);
                IF v_limit.room = 0 THEN
                    v_call.eligible_at := least(v_call.eligible_at, v_limit.opens_at);
                    CONTINUE;
                ELSIF current_setting('tenantfair.ahead', true) = 'true' THEN
                    -- Leases that wait for threads could start all at once, and so exceed the rate.
                    v_has_parked := true;
                    IF tenantfair_queue_has_work(v_set.name, v_policy, p_request) THEN
                        v_call.disposition := 'needs_threads';
                    END IF;
                    CONTINUE;
                ELSIF v_set.serves = 'limit' THEN
                    v_has_parked := tenantfair_name_nudges(p_request, v_policy) OR v_has_parked;
                    v_scarce := tenantfair_scarce_borrowers(v_set.name, v_left - v_kept, p_request, v_policy);
                    v_passed := v_scarce.passed;
                    v_request.demand := CASE WHEN v_scarce.has_rivals THEN 1 ELSE v_left - v_kept END;
                END IF;
                v_request.demand := least(v_request.demand, v_limit.room);
            END IF;

            v_runs := '{}';
            -- The tokens of a walk's leases are made from this one.
            p_call.call_token := gen_random_uuid();
            v_setting := set_config('tenantfair.passed', coalesce(v_passed::text, ''), true);
            v_policy.share := CASE v_set.serves WHEN 'limit' THEN 'starts' ELSE p_policy.share END;
            FOR v_row IN
                SELECT * FROM tenantfair_walk(
                    v_request, CASE v_set.serves WHEN 'loans' THEN 0 ELSE v_request.demand END, p_trace, v_policy,
                    (SELECT ctid FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1), p_call
                )
            LOOP
                EXIT WHEN v_row.row_kind = 'call';
                v_row.call_token := v_call.call_token;
                v_row.visit_ordinal := v_row.visit_ordinal + v_call.inspections;
                v_runs := v_runs || v_row.run_id;
                -- Poison frees a slot, which the tenant may want in a set that has had its walk.
                v_has_more := v_has_more OR v_row.poisoned_at IS NOT NULL;
                RETURN NEXT v_row;
            END LOOP;
            v_policy.share := p_policy.share;
            IF v_set.queues IS NULL THEN
                -- This set's cursor is in the policy row, and its next walk must go on from there.
                SELECT scan_ring_position, scan_laps, scan_lap_end, scan_turn_used
                INTO v_policy.scan_ring_position, v_policy.scan_laps, v_policy.scan_lap_end, v_policy.scan_turn_used
                FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1;
            END IF;

            IF v_row.disposition = 'budget' THEN
                v_has_more := true;
                -- A tenant below its share may still be waiting.
                v_may_lend := v_may_lend AND v_set.serves <> 'loans' AND v_row.inspections < least(32, p_policy.scan_budget);
            ELSIF v_row.disposition = 'exhausted' AND v_set.serves = 'loans' THEN
                v_spent[v_set.name] := coalesce(v_spent[v_set.name], '[]') || to_jsonb(v_set.takers);
            END IF;
            IF v_row.outcome_count > 0 AND v_call.outcome_count = 0 THEN
                v_policy.queue_order := (v_policy.queue_order - v_set.key) || to_jsonb(v_set.key);
            END IF;
            IF v_row.outcome_count > 0 AND v_set.name <> '' THEN
                v_policy.queue_buckets := tenantfair_spend_queue(v_set.name, v_runs, v_policy, p_request.now);
                v_limit := tenantfair_queue_allowance(v_set.name, v_policy, p_request.now, p_request.expired_before);
                v_has_more := v_has_more OR v_set.serves = 'turns' AND v_row.disposition = 'filled' AND v_limit.room > 0;
                v_call.eligible_at := least(v_call.eligible_at, CASE v_limit.room WHEN 0 THEN v_limit.opens_at END);
            END IF;
            v_left := v_left - v_row.outcome_count;
            v_call.outcome_count := v_call.outcome_count + v_row.outcome_count;
            v_call.inspections := v_call.inspections + v_row.inspections;
            v_call.laps_after := v_call.laps_after + v_row.laps_after - v_row.laps_before;
            v_call.cursor_after := v_call.cursor_after + v_row.cursor_after - v_row.cursor_before;
            v_call.denials := v_call.denials || (
                SELECT jsonb_object_agg(key, value::integer + coalesce(v_call.denials[key]::integer, 0))
                FROM jsonb_each(v_row.denials)
            );
        END LOOP;
        EXIT WHEN NOT FOUND;
    END LOOP;
    v_setting := set_config('tenantfair.passed', '', true);

    IF v_has_parked OR (v_policy.queue_order, v_policy.queue_buckets) <> (p_policy.queue_order, p_policy.queue_buckets) THEN
        UPDATE tenantfair_policy SET queue_order = v_policy.queue_order, queue_buckets = v_policy.queue_buckets
        WHERE ctid = (SELECT ctid FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1);
    END IF;
    v_call.laps_after := v_call.laps_before + v_call.laps_after;
    v_call.cursor_after := v_call.cursor_before + v_call.cursor_after;
    v_call.disposition := coalesce(
        v_call.disposition, CASE WHEN v_left = 0 THEN 'filled' WHEN v_has_more THEN 'budget' ELSE 'exhausted' END
    );
    v_call.eligible_at := CASE v_call.disposition WHEN 'exhausted' THEN least(
        nullif(v_call.eligible_at, 'infinity'),
        tenantfair_next_alarm(p_request.now)
    ) END;
    RETURN NEXT v_call;
END
$tenantfair_walk_sets$;
