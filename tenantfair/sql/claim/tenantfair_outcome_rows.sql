-- The `outcome` rows of a call. p_row has the columns that all its rows share. The leased runs are read only here, so
-- that the call's state never holds a payload.
CREATE OR REPLACE FUNCTION tenantfair_outcome_rows(
    p_outcomes tenantfair_outcome[], p_visits tenantfair_inspection[], p_row tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE sql
    STABLE
AS $tenantfair_outcome_rows$
    SELECT
        'outcome', NULL::text,
        run.run_id, run.tenant_id, run.task_path, run.args, run.kwargs, run.state, run.pending_signals,
        run.checkpoint_seq, run.failures, run.retry_limit::integer, run.claim_abandons, run.queue_name, run.backend,
        run.enqueued_at, run.started_at, run.errors, run.worker_ids,
        run.claim_token, run.claimed_at, run.claim_attempts, run.poisoned_at, run.poison_reason,
        outcome.work_class, outcome.eligible_at,
        p_row.call_token, p_row.transaction_id, p_row.demand, outcome.visit, outcome.ordinal,
        NULL::bigint, (p_visits[outcome.visit]).cursor_before, NULL::bigint, (p_visits[outcome.visit]).cursor_after,
        (p_visits[outcome.visit]).ring_position, run.scope_key,
        CASE outcome.work_class
            WHEN 'admitted_ready' THEN 'admitted_reacquisition'
            WHEN 'expired' THEN 'expired_recovery'
            ELSE 'queued_promotion'
        END,
        NULL::integer, 1::bigint, NULL::integer, NULL::jsonb
    FROM unnest(p_outcomes) AS outcome
    -- As a plain join, a plan that was made for a small table would read all runs.
    CROSS JOIN LATERAL (SELECT * FROM tenantfair_run WHERE run_id = outcome.run_id OFFSET 0) AS run
$tenantfair_outcome_rows$;

-- Its `inspection` rows.
CREATE OR REPLACE FUNCTION tenantfair_inspection_rows(p_visits tenantfair_inspection[], p_row tenantfair_claim_row)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE sql
    STABLE
AS $tenantfair_inspection_rows$
    SELECT own.* FROM unnest(p_visits) AS visit CROSS JOIN jsonb_populate_record(
        p_row, to_jsonb(visit) || jsonb_build_object('row_kind', 'inspection', 'epoch_delta', least(visit.outcome_count, 1))
    ) AS own
$tenantfair_inspection_rows$;

-- Its `call` row.
CREATE OR REPLACE FUNCTION tenantfair_call_row(p_call tenantfair_call, p_row tenantfair_claim_row)
    RETURNS tenantfair_claim_row
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_call_row$
DECLARE
    v_visit tenantfair_inspection;
BEGIN
    p_row.row_kind := 'call';
    p_row.disposition := p_call.disposition;
    p_row.eligible_at := p_call.eligible_at;
    p_row.outcome_count := cardinality(p_call.outcomes);
    p_row.inspections := cardinality(p_call.inspections);
    p_row.laps_before := (p_call.origin).laps;
    p_row.cursor_before := (p_call.origin).ring_position;
    p_row.laps_after := (p_call.cursor).laps;
    p_row.cursor_after := (p_call.cursor).ring_position;
    p_row.denials := '{"partition_lock_skip": 0, "empty_page": 0, "lock_miss": 0, "stale": 0, "cap_debt_denial": 0, "denied": 0}';
    FOREACH v_visit IN ARRAY p_call.inspections LOOP
        CONTINUE WHEN v_visit.outcome_count > 0;
        p_row.denials[v_visit.disposition] := to_jsonb(coalesce(p_row.denials[v_visit.disposition]::integer, 0) + 1);
    END LOOP;
    RETURN p_row;
END
$tenantfair_call_row$;
