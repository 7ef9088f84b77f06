-- What workers ask between claims. Neither function takes a lock or changes a row.

-- When a claim for p_queues (null: all) could next be granted something, unless a transaction writes: p_now or
-- earlier if at once, null if never. It answers "at once" if there are 32 or more nudges and due alarms
-- to look into: an answer that is too early costs one claim, one that is too late would delay work.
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
    v_named text[];
    v_scope text;
    v_next  timestamptz;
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
    END IF;

    v_named := ARRAY (
        (SELECT scope_key FROM tenantfair_nudge WHERE p_queues IS NULL AND ring_position > 0 ORDER BY ring_position LIMIT c_most)
        UNION ALL
        (SELECT scope_key FROM tenantfair_nudge WHERE p_queues IS NOT NULL AND queue_name = ANY (p_queues || ''::text) LIMIT c_most)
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
        WHERE part.scope_key = v_scope AND (work.queue_name = ANY (p_queues)) IS NOT FALSE;
        IF v_next <= p_now THEN
            RETURN v_next;
        END IF;
    END LOOP;
    RETURN nullif(
        least(v_next, (SELECT due_at FROM tenantfair_alarm WHERE due_at > p_now ORDER BY due_at LIMIT 1)), 'infinity'
    );
END
$tenantfair_next_claim_at$;

-- Checks the rule of parking for the next p_limit tenants with unfinished runs after position p_after. `lost` names
-- those with work that can start and neither a nudge nor a due alarm: only a write past the triggers causes that.
-- `last` is where to go on, and null at the end of the ring.
CREATE OR REPLACE FUNCTION tenantfair_find_lost(
    p_now timestamptz, p_after bigint, p_limit integer, OUT last bigint, OUT lost text[]
)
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
AS $tenantfair_find_lost$
DECLARE
    c_policy CONSTANT tenantfair_policy :=
        (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair');
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
BEGIN
    WITH stretch AS MATERIALIZED (
        SELECT ring_position, scope_key FROM tenantfair_schedule
        WHERE in_ring AND ring_position > p_after AND c_policy.id IS NOT NULL
        ORDER BY ring_position LIMIT p_limit
    )
    SELECT
        (SELECT max(ring_position) FROM stretch HAVING count(*) = p_limit),
        ARRAY (
            SELECT turn.scope_key
            FROM (SELECT DISTINCT turn.* FROM stretch CROSS JOIN tenantfair_turn_of(stretch.scope_key) AS turn) AS turn
            WHERE (
                SELECT true FROM tenantfair_work(turn.scope_key, c_policy, p_now, c_cutoff) AS work
                WHERE work.ready_at <= p_now AND turn.ring_position
                    IS DISTINCT FROM tenantfair_next_in_queues(turn.ring_position - 1, ARRAY[work.queue_name])
                LIMIT 1
            ) AND (
                SELECT true
                FROM (SELECT * FROM tenantfair_alarm WHERE ring_position = turn.ring_position OFFSET 0) AS alarm
                WHERE alarm.due_at <= p_now OR alarm.claimed_at < c_cutoff
                LIMIT 1
            ) IS NULL
        )
    INTO last, lost;
    IF lost <> '{}' THEN
        -- A write that overlapped a change of the tenant's parent left its row at the former position. That is no
        -- loss: parking follows the tenant that a row names.
        lost := ARRAY (
            SELECT unnest(lost)
            EXCEPT
            SELECT turn.scope_key
            FROM (
                SELECT ring_position, scope_key FROM tenantfair_nudge WHERE ring_position > 0
                UNION
                SELECT ring_position, scope_key FROM tenantfair_due_alarms(p_now, c_cutoff, NULL)
            ) AS written
            CROSS JOIN tenantfair_turn_of(written.scope_key) AS turn
            WHERE turn.ring_position <> written.ring_position
            ORDER BY 1
        );
    END IF;
END
$tenantfair_find_lost$;
