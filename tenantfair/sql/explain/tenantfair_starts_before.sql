-- The most runs of other tenants that claims for p_queues start before they start one of p_scope, which must have a
-- run that can start. This is N * 8 * W of internals/fairness.md, for the tenants that have unfinished runs.
--
-- Null where that bound does not hold, and where more than p_limit tenants have unfinished runs.
CREATE OR REPLACE FUNCTION tenantfair_starts_before(p_scope text, p_now timestamptz, p_queues text[], p_limit integer)
    RETURNS bigint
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
AS $tenantfair_starts_before$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_active CONSTANT text[] := ARRAY (
        SELECT ring.scope_key FROM tenantfair_schedule AS ring WHERE ring.in_ring
        ORDER BY ring.ring_position LIMIT p_limit + 1
    );
    v_turn    record;
    v_owner   tenantfair_partition;
    v_members integer := 0;
    v_weights bigint;
BEGIN
    IF cardinality(c_active) > p_limit OR p_scope <> ALL (c_active) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO v_turn FROM tenantfair_turn_of(p_scope);
    SELECT * INTO v_owner FROM tenantfair_partition WHERE scope_key = v_turn.scope_key;
    IF v_owner.group_key IS NOT NULL THEN
        v_members := array_position(ARRAY (
            SELECT active.name
            FROM unnest(c_active) AS active (name)
            CROSS JOIN LATERAL (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = active.name LIMIT 1) AS found
            WHERE (found.part).group_key = v_owner.scope_key
            ORDER BY tenantfair_member_turn(found.part, p_queues), active.name COLLATE "C"
        ), p_scope) - 1;
    END IF;

    -- The members before it can use up the group's slots, tokens or share.
    IF v_members > 0 AND (num_nonnulls(v_owner.max_active, v_owner.rate_micros) > 0 OR c_policy.share = 'slots')
        -- A borrower has no bound.
        OR c_policy.share = 'slots'
            AND tenantfair_running(v_owner.scope_key, ROW(p_now, c_cutoff, 1, 1, NULL, p_queues)) >= v_owner.weight
        -- The next claim may not reach the tenant's alarm.
        OR c_policy.scan_budget <= (
            SELECT count(*) FROM tenantfair_due_alarms(p_now, c_cutoff, c_policy.scan_budget)
            WHERE recheck_since IS NULL OR EXISTS (
                SELECT FROM tenantfair_alarm WHERE ring_position = v_turn.ring_position AND recheck_since IS NOT NULL
            )
        )
    THEN
        RETURN NULL;
    END IF;

    SELECT coalesce(sum((SELECT weight FROM tenantfair_partition WHERE scope_key = turn.scope_key)), 0) INTO v_weights
    FROM (
        SELECT DISTINCT (SELECT coalesce(group_key, scope_key) FROM tenantfair_partition WHERE scope_key = active.name)
        FROM unnest(c_active) AS active (name)
    ) AS turn (scope_key)
    WHERE turn.scope_key <> v_owner.scope_key OR v_members > 0;
    RETURN 8 * v_weights * (
        1 + v_members + (v_turn.ring_position > (tenantfair_load_cursor(c_policy, p_queues)).lap_end)::integer
    );
END
$tenantfair_starts_before$;
