-- A claim with limited queues: it takes turns in each set, as far as the set has room, and then lends across all sets.
-- It is `LimitedCall` of tests/spec/limited.py. p_is_ahead says that the leases may have to wait for threads.
CREATE OR REPLACE FUNCTION tenantfair_run_sets(p_call tenantfair_call, p_is_ahead boolean)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_run_sets$
DECLARE
    c_request    CONSTANT tenantfair_request := p_call.request;
    c_policy_row CONSTANT tid := p_call.policy_row;
    c_sets       CONSTANT tenantfair_set[] := ARRAY (
        SELECT own::tenantfair_set FROM tenantfair_sets(c_request, p_call.policy, c_request.demand - p_call.reserve) AS own
    );
    c_origin     CONSTANT tenantfair_cursor := tenantfair_add_cursors(c_sets, p_call.policy);
    v_set        tenantfair_set;
    v_left       integer := c_request.demand;
    v_scarce     record;
    v_has_parked boolean := false;
    v_needs_threads boolean := false;
BEGIN
    p_call.has_changed := false;
    p_call.has_more := false;
    FOREACH v_set IN ARRAY c_sets LOOP
        EXIT WHEN v_left = 0 OR v_needs_threads OR (p_call.policy).paused;
        p_call.queue_set := v_set;
        IF v_set.room = 0 THEN
            p_call.eligible_at := least(p_call.eligible_at, v_set.opens_at);
            CONTINUE;
        ELSIF p_is_ahead AND v_set.name <> '' THEN
            -- Leases that wait for threads could start all at once, and so exceed the rate.
            v_needs_threads := tenantfair_queue_has_work(v_set.name, p_call.policy, c_request);
            v_has_parked := true;
            p_call.has_changed := true;
            CONTINUE;
        ELSIF v_set.is_scarce AND (p_call.policy).share = 'slots' AND v_left > p_call.reserve THEN
            -- A scarce limit is shared by starts. By slots, nearly all of it would go to the shortest runs. This walk
            -- has a cursor of its own, because borrowers must not lose their turns while only the reserve is free.
            v_has_parked := tenantfair_name_nudges(c_request, p_call.policy) OR v_has_parked;
            v_scarce := tenantfair_scarce_borrowers(v_set.name, v_left - p_call.reserve, c_request, p_call.policy);
            p_call := tenantfair_begin_walk(
                p_call, ARRAY[v_set.name], least(v_set.room, CASE WHEN v_scarce.has_rivals THEN 1 END, v_left - p_call.reserve)
            );
            p_call.passed := coalesce(v_scarce.passed, '{}');
            p_call.policy.share := 'starts';  -- for this walk only, whose end reads the policy again
            p_call := tenantfair_end_set_walk(tenantfair_take_turns(tenantfair_wake(p_call)));
            v_left := c_request.demand - cardinality(p_call.outcomes);
            CONTINUE WHEN v_left = 0 OR (p_call.queue_set).room = 0;
        END IF;
        p_call := tenantfair_begin_walk(p_call, v_set.queues, least(v_left, (p_call.queue_set).room));
        p_call := tenantfair_end_set_walk(tenantfair_take_turns(tenantfair_wake(p_call)));
        v_left := c_request.demand - cardinality(p_call.outcomes);
        -- Some of the runs cost no token or slot, so the set has room for further turns.
        p_call.has_more := p_call.has_more OR p_call.demand_left = 0 AND (p_call.queue_set).room > 0;
    END LOOP;

    IF p_call.may_lend AND v_left > p_call.reserve AND NOT v_needs_threads THEN
        v_has_parked := tenantfair_name_nudges(c_request, p_call.policy) OR v_has_parked;
        p_call := tenantfair_lend_in_sets(p_call, c_sets, p_is_ahead);
    END IF;
    IF v_has_parked AND p_call.policy_row = c_policy_row THEN
        -- A call that has parked must update the policy row; tenantfair_save_cursor says why.
        UPDATE tenantfair_policy SET updated_at = updated_at WHERE ctid = c_policy_row;
    END IF;

    p_call.origin := c_origin;
    p_call.cursor := CASE WHEN p_call.inspections = '{}' THEN c_origin ELSE tenantfair_add_cursors(c_sets, p_call.policy) END;
    p_call.disposition := CASE
        WHEN v_needs_threads THEN 'needs_threads'
        WHEN cardinality(p_call.outcomes) = c_request.demand THEN 'filled'
        WHEN p_call.has_more THEN 'budget'
        ELSE 'exhausted'
    END;
    p_call.eligible_at := CASE p_call.disposition
        WHEN 'exhausted' THEN least(nullif(p_call.eligible_at, 'infinity'), tenantfair_next_alarm(c_request.now))
    END;
    RETURN p_call;
END
$tenantfair_run_sets$;

-- The sum of the sets' cursors, for the call row. It advances whenever one of them does.
CREATE OR REPLACE FUNCTION tenantfair_add_cursors(p_sets tenantfair_set[], p_policy tenantfair_policy)
    RETURNS tenantfair_cursor
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_add_cursors$
BEGIN
    RETURN (
        SELECT ROW(NULL, coalesce(sum(ring_position), 0), coalesce(sum(laps), 0), NULL, 0)::tenantfair_cursor
        FROM unnest(p_sets) AS own CROSS JOIN LATERAL (
            SELECT ring_position, laps FROM tenantfair_cursor WHERE queues IN (own.queues, ARRAY[own.name])
            UNION ALL
            SELECT p_policy.scan_ring_position, p_policy.scan_laps WHERE own.queues IS NULL
        ) AS stored
    );
END
$tenantfair_add_cursors$;
