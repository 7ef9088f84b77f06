-- The claim where queues have limits: one tenantfair_walk for each limited queue, with the demand cut to the queue's
-- room, and one for all other queues. internals/claim.md describes it.
--
-- The walks' call rows are added up to one, and so are their cursors: the sum advances whenever one of them does.
CREATE OR REPLACE FUNCTION tenantfair_walk_sets(
    p_request tenantfair_request, p_reserve integer, p_trace boolean, p_policy tenantfair_policy, p_call tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
AS $tenantfair_walk_sets$
DECLARE
    c_reserve    CONSTANT integer := CASE p_policy.share WHEN 'slots' THEN p_reserve ELSE 0 END;
    v_left       integer := least(p_request.demand, 256);
    c_on_reserve CONSTANT boolean := v_left <= c_reserve;
    v_policy     tenantfair_policy := p_policy;
    v_request    tenantfair_request := p_request;
    v_call       tenantfair_claim_row := p_call;
    v_row        tenantfair_claim_row;
    v_set        record;
    v_limit      record;
    v_runs       uuid[];
    v_has_more   boolean := false;
    v_has_parked boolean := false;
BEGIN
    SELECT 0, 0, 0, 0 INTO v_call.laps_before, v_call.cursor_before, v_call.laps_after, v_call.cursor_after;
    FOR v_set IN
        SELECT own.limited, named.key, stored.*
        FROM (
            -- The reserve's walk passes borrowers. It has a cursor of its own, or they would lose their turns.
            SELECT name, CASE WHEN c_on_reserve THEN ARRAY['', name] ELSE ARRAY[name] END
            FROM jsonb_object_keys(p_policy.queue_limits) AS name
            WHERE (name = ANY (p_request.queues)) IS NOT FALSE
            UNION ALL
            SELECT NULL, tenantfair_queue_set(NULL, p_request.queues, p_policy.queue_limits)
        ) AS own (limited, queues)
        CROSS JOIN LATERAL (SELECT jsonb_build_array(c_on_reserve, own.queues)::text) AS named (key)
        CROSS JOIN tenantfair_load_cursor(p_policy, own.queues) AS stored
        WHERE own.queues IS DISTINCT FROM '{}'
        ORDER BY
            array_position(ARRAY (SELECT jsonb_array_elements_text(p_policy.queue_order)), named.key) NULLS FIRST,
            own.limited COLLATE "C"
    LOOP
        v_call.laps_before := v_call.laps_before + v_set.laps;
        v_call.cursor_before := v_call.cursor_before + v_set.ring_position;
        CONTINUE WHEN v_left = 0 OR v_call.disposition IS NOT NULL OR p_policy.paused;
        v_request.queues := v_set.queues;
        v_request.demand := v_left;
        v_policy.share := p_policy.share;

        IF v_set.limited IS NOT NULL THEN
            v_limit := tenantfair_queue_allowance(v_set.limited, v_policy, p_request.now, p_request.expired_before);
            IF v_limit.room = 0 THEN
                v_call.eligible_at := least(v_call.eligible_at, v_limit.opens_at);
                CONTINUE;
            ELSIF current_setting('tenantfair.ahead', true) = 'true' THEN
                -- Leases that wait for threads could start all at once, and so exceed the rate.
                v_has_parked := true;
                IF tenantfair_queue_has_work(v_set.limited, v_policy, p_request) THEN
                    v_call.disposition := 'needs_threads';
                END IF;
                CONTINUE;
            ELSIF NOT c_on_reserve THEN
                -- Shared by slots, nearly all tokens would go to the tenant with the shortest runs.
                v_policy.share := 'starts';
                v_request.demand := v_left - c_reserve;
            END IF;
            v_request.demand := least(v_request.demand, v_limit.room);
            v_has_more := v_has_more OR v_request.demand <= 0;
            CONTINUE WHEN v_request.demand <= 0;
        END IF;

        v_runs := '{}';
        -- The tokens of a walk's leases are made from this one.
        p_call.call_token := gen_random_uuid();
        FOR v_row IN
            SELECT * FROM tenantfair_walk(
                v_request, p_reserve, p_trace, v_policy,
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

        v_has_more := v_has_more OR v_row.disposition = 'budget';
        IF v_row.outcome_count > 0 AND v_call.outcome_count = 0 THEN
            v_policy.queue_order := (v_policy.queue_order - v_set.key) || to_jsonb(v_set.key);
        END IF;
        IF v_row.outcome_count > 0 AND v_set.limited IS NOT NULL THEN
            v_policy.queue_buckets := tenantfair_spend_queue(v_set.limited, v_runs, v_policy, p_request.now);
            v_limit := tenantfair_queue_allowance(v_set.limited, v_policy, p_request.now, p_request.expired_before);
            v_has_more := v_has_more OR v_row.disposition = 'filled' AND v_limit.room > 0;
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
        (SELECT due_at FROM tenantfair_alarm WHERE due_at > p_request.now ORDER BY due_at LIMIT 1)
    ) END;
    RETURN NEXT v_call;
END
$tenantfair_walk_sets$;
