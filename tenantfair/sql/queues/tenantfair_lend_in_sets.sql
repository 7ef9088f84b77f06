-- Lends across p_sets, after their turns. Each round divides the loans among the sets, and each set lends its part to
-- its takers. What those cannot use is divided again in the next round.
CREATE OR REPLACE FUNCTION tenantfair_lend_in_sets(p_call tenantfair_call, p_sets tenantfair_set[], p_is_ahead boolean)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_lend_in_sets$
DECLARE
    c_rounds       CONSTANT integer := 8;
    -- A set can have thousands of tenants that still wait for a turn. The search for its borrowers stops after these.
    c_most_waiting CONSTANT integer := 256;
    v_lendable  integer := (p_call.request).demand - cardinality(p_call.outcomes) - p_call.reserve;
    c_kept      CONSTANT integer := p_call.reserve + tenantfair_kept_for_tokens(v_lendable, p_call.request, p_call.policy);
    -- By set, the positions that have had nothing more to start there.
    v_spent     jsonb := '{}';
    v_has_turns boolean;
    v_borrowers tenantfair_visit[];
    v_snapshot  text;
    v_set       tenantfair_set;
    v_read      record;
    v_part      record;
BEGIN
    FOR v_round IN 1..c_rounds LOOP
        v_lendable := (p_call.request).demand - cardinality(p_call.outcomes) - c_kept;
        EXIT WHEN v_lendable <= 0 OR NOT p_call.may_lend;
        p_call.has_more := p_call.has_more OR v_round = c_rounds;
        v_has_turns := p_call.has_more_alarms;
        IF p_call.has_changed THEN
            -- The sets' room and order may be different now, and so may the borrowers.
            p_sets := ARRAY (
                SELECT own::tenantfair_set FROM tenantfair_sets(p_call.request, p_call.policy, v_lendable) AS own
                WHERE name = '' OR NOT p_is_ahead
            );
            p_call.borrowers := tenantfair_unvisited(p_call);
            FOREACH v_set IN ARRAY p_sets LOOP
                CONTINUE WHEN v_set.room = 0;
                p_call := tenantfair_begin_walk(p_call, v_set.queues, v_lendable);
                v_read := tenantfair_read_ring(p_call, 0, tenantfair_lap_end(), c_most_waiting);
                p_call.borrowers := v_read.borrowers;
                v_has_turns := v_has_turns OR v_read.waiting <> '{}';
            END LOOP;
        END IF;
        -- Each walk narrows `borrowers` to its own. The whole list is put back after the round.
        v_borrowers := p_call.borrowers;
        v_snapshot := p_call.snapshot;
        EXIT WHEN v_borrowers = '{}';

        FOR v_part IN SELECT * FROM tenantfair_divide_among_sets(p_call, p_sets, v_lendable, v_spent) LOOP
            v_set := v_part.queue_set;
            p_call.queue_set := v_set;
            p_call := tenantfair_begin_walk(p_call, v_set.queues, least(v_part.loans, v_set.room));
            IF v_has_turns OR p_call.snapshot <> v_snapshot THEN
                -- Nothing is lent in a set while a tenant below its share waits there.
                p_call.borrowers := '{}';
                p_call := tenantfair_take_turns(tenantfair_wake(p_call));
                p_call.borrowers := ARRAY (
                    SELECT own FROM unnest(p_call.borrowers) AS own WHERE ring_position NOT IN (SELECT unnest(v_part.passed))
                );
            ELSE
                p_call.borrowers := v_part.takers;
                -- The position that a tenant had before it joined a group is in neither list, so that a visit parks it.
                p_call.has_read_all := cardinality(v_part.takers) + cardinality(v_part.passed) = cardinality(v_borrowers);
                p_call.is_done := true;
            END IF;
            p_call.passed := v_part.passed;
            IF p_call.is_done THEN
                p_call := tenantfair_lend(p_call, 0);
            END IF;
            p_call := tenantfair_end_set_walk(p_call);
            p_call.may_lend := p_call.may_lend AND p_call.disposition <> 'budget';
            IF p_call.disposition = 'exhausted' THEN
                v_spent[v_set.name] := coalesce(v_spent[v_set.name], '[]')
                    || jsonb_path_query_array(to_jsonb(v_part.takers), '$.ring_position');
            END IF;
        END LOOP;
        EXIT WHEN NOT FOUND;
        p_call.borrowers := CASE WHEN p_call.snapshot = v_snapshot THEN v_borrowers ELSE '{}' END;
    END LOOP;
    RETURN p_call;
END
$tenantfair_lend_in_sets$;
