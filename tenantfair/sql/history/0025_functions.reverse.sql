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
        p_now, p_expired_before, p_demand, p_max_attempts, p_preference, p_trace, NULL, 0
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
    v_call    tenantfair_claim_row;
    v_locked  record;
    v_request tenantfair_request;
    v_setting text;
BEGIN
    IF (
        isfinite(p_now) AND p_expired_before <= p_now AND p_demand > 0 AND p_max_attempts > 0 AND p_reserve >= 0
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
