-- When a claim for p_queues (null: all) could next be granted something, unless a transaction writes: p_now or
-- earlier if at once, null if never. It answers "at once" if there are 32 or more nudges and due alarms
-- to look into: an answer that is too early costs one claim, one that is too late would delay work.
-- Workers ask this between claims. It takes no lock and changes no row.
CREATE OR REPLACE FUNCTION tenantfair_next_claim_at(p_now timestamptz, p_queues text[])
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_next_claim_at$
DECLARE
    c_most   CONSTANT integer := 32;
    c_policy CONSTANT tenantfair_policy :=
        (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id >= 1 ORDER BY policy.id DESC LIMIT 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_eras   CONSTANT bigint[] := tenantfair_eras();
    v_named text[];
    v_scope text;
    v_next  timestamptz;
    -- The queues that are at their limits, and those whose nudges count (null: all).
    v_full  jsonb := '[]';
    v_open  text[] := p_queues;
BEGIN
    IF c_policy.id IS NULL THEN
        -- The claim reports what is wrong.
        RETURN p_now;
    ELSIF c_policy.paused THEN
        RETURN NULL;
    ELSIF c_policy.admission_mode = 'legacy' THEN
        RETURN least(
            (SELECT wake_at FROM tenantfair_run WHERE status = 'running' AND wake_at IS NOT NULL ORDER BY wake_at LIMIT 1),
            (
                SELECT p_now FROM tenantfair_run WHERE claim_token IS NOT NULL AND claimed_at < c_cutoff
                ORDER BY scope_key, claimed_at LIMIT 1
            )
        );
    ELSIF EXISTS (SELECT FROM tenantfair_place WHERE not_before <= p_now) THEN
        RETURN p_now;
    END IF;

    IF c_policy.queue_limits <> '{}' THEN
        SELECT coalesce(jsonb_agg(name), '[]'), min(own.opens_at) INTO v_full, v_next
        FROM jsonb_object_keys(c_policy.queue_limits) AS name
        CROSS JOIN tenantfair_queue_allowance(name, c_policy, p_now, c_cutoff) AS own
        WHERE (name = ANY (p_queues)) IS NOT FALSE AND own.room = 0;
        v_open := coalesce(tenantfair_queue_set(NULL, p_queues, v_full), tenantfair_nudged_queues(v_full));
        IF v_open = '{}' AND p_queues IS NOT NULL THEN
            RETURN nullif(v_next, 'infinity');
        END IF;
    END IF;

    v_named := ARRAY (
        (SELECT scope_key FROM tenantfair_nudge WHERE v_open IS NULL AND era = ANY (c_eras) AND num_nulls(era) = 0 LIMIT c_most)
        UNION ALL
        (
            SELECT scope_key FROM unnest(c_eras) AS open (era) CROSS JOIN unnest(v_open || ''::text) AS queue (name)
            CROSS JOIN LATERAL (SELECT scope_key FROM tenantfair_nudge WHERE era = open.era AND queue_name = queue.name OFFSET 0) AS nudge
            WHERE v_open IS NOT NULL LIMIT c_most
        )
        UNION ALL
        SELECT scope_key FROM tenantfair_due_alarms(p_now, c_cutoff, c_most)
    );
    IF cardinality(v_named) >= c_most THEN
        RETURN p_now;
    END IF;
    FOREACH v_scope IN ARRAY v_named LOOP
        SELECT least(v_next, min(work.ready_at)) INTO v_next
        FROM tenantfair_partition AS part
        CROSS JOIN tenantfair_work(coalesce(part.group_key, part.scope_key), c_policy, p_now, c_cutoff) AS work
        WHERE part.scope_key = v_scope AND (work.queue_name = ANY (p_queues) AND NOT v_full ? work.queue_name) IS NOT FALSE;
        IF v_next <= p_now THEN
            RETURN v_next;
        END IF;
    END LOOP;
    RETURN nullif(least(v_next, tenantfair_next_alarm(p_now)), 'infinity');
END
$tenantfair_next_claim_at$;
