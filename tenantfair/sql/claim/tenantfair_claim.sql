-- Claims for all queues.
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
