-- The writes of a grant: the only UPDATE that admits runs, and what it is charged to.

-- How many of the picks admit a run of one tenant in time, and so cost it a token.
CREATE OR REPLACE FUNCTION tenantfair_admissions(p_picks tenantfair_pick[], p_partition tid)
    RETURNS bigint
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_admissions$
DECLARE
    v_pick  tenantfair_pick;
    v_count bigint := 0;
BEGIN
    FOREACH v_pick IN ARRAY coalesce(p_picks, '{}') LOOP
        v_count := v_count
            + (v_pick.partition = p_partition AND v_pick.work_class = 'queued_ready' AND NOT v_pick.is_poison)::integer;
    END LOOP;
    RETURN v_count;
END
$tenantfair_admissions$;

-- Spends the tokens of the parents for the runs that their members admitted.
CREATE OR REPLACE FUNCTION tenantfair_charge_groups(
    p_picks tenantfair_pick[], p_served tid[], p_members text[], p_policy tenantfair_policy, p_now timestamptz
)
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_charge_groups$
DECLARE
    v_admitted bigint;
BEGIN
    FOR i IN 1..cardinality(p_members) LOOP
        v_admitted := tenantfair_admissions(p_picks, p_served[i]);
        UPDATE tenantfair_partition AS parent
        SET bucket_empty_at = tenantfair_spend(parent, p_policy, p_now, v_admitted)
        WHERE parent.rate_micros IS NOT NULL AND v_admitted > 0 AND parent.scope_key = (
            -- A parent's own runs were charged to the same bucket already.
            SELECT nullif(group_key, scope_key) FROM tenantfair_partition WHERE scope_key = p_members[i]
        );
    END LOOP;
END
$tenantfair_charge_groups$;

-- Leases or poisons the picked runs and returns their outcome rows. p_call is the call row so far.
CREATE OR REPLACE FUNCTION tenantfair_lease_runs(
    p_plan tenantfair_plan, p_picked tenantfair_picked, p_policy tenantfair_policy, p_now timestamptz,
    p_queues text[], p_call tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
AS $tenantfair_lease_runs$
DECLARE
    c_worker CONSTANT text := current_setting('application_name');
    -- The tokens of a call differ in their last four digits: random bytes cost as much as writing the row.
    c_tokens CONSTANT text := left(p_call.call_token::text, -4);
    -- Loans do not move the cursor.
    c_turns  CONSTANT tenantfair_visit[] := CASE WHEN NOT p_plan.is_loan THEN p_plan.visits END;
    v_members text[];
BEGIN
    RETURN QUERY
    UPDATE tenantfair_run AS run
    SET
        -- No change: named here, the generated scope_key is compiled once and not for each row.
        tenant_id = run.tenant_id,
        wake_at = NULL,
        claim_token = CASE
            WHEN NOT pick.is_poison THEN (c_tokens || (1000 + p_call.outcome_count + pick.ordinality)::text)::uuid
        END,
        claimed_at = CASE WHEN NOT pick.is_poison THEN p_now END,
        claimed_by = CASE WHEN NOT pick.is_poison THEN c_worker END,
        tenant_admitted_at = CASE WHEN NOT pick.is_poison THEN coalesce(run.tenant_admitted_at, p_now) END,
        claim_attempts = run.claim_attempts + (NOT pick.is_poison)::integer,
        poisoned_at = CASE WHEN pick.is_poison THEN p_now END,
        poison_reason = CASE WHEN pick.is_poison THEN 'max_claim_attempts_exceeded' END,
        started_at = CASE WHEN pick.is_poison THEN run.started_at ELSE coalesce(run.started_at, p_now) END,
        last_attempted_at = CASE WHEN pick.is_poison THEN run.last_attempted_at ELSE p_now END,
        worker_ids = CASE
            WHEN pick.is_poison THEN run.worker_ids
            -- The last 32. A value that raw SQL made something other than a list must not fail the call.
            WHEN jsonb_typeof(run.worker_ids) = 'array' THEN run.worker_ids - (-32) || to_jsonb(c_worker)
            ELSE jsonb_build_array(c_worker)
        END
    FROM unnest(p_picked.picks) WITH ORDINALITY AS pick
    WHERE run.ctid = pick.version
    RETURNING
        'outcome', NULL::text,
        run.run_id, run.tenant_id, run.task_path, run.args, run.kwargs, run.state, run.pending_signals,
        run.checkpoint_seq, run.failures, run.retry_limit::integer, run.claim_abandons, run.queue_name, run.backend,
        run.enqueued_at, run.started_at, run.errors, run.worker_ids,
        run.claim_token, run.claimed_at, run.claim_attempts, run.poisoned_at, run.poison_reason,
        CASE pick.work_class WHEN 'queued_late' THEN 'queued_ready' ELSE pick.work_class END, pick.eligible_at,
        p_call.call_token, p_call.transaction_id, p_call.demand, p_call.inspections + pick.visit, pick.ordinal,
        NULL::bigint, coalesce((c_turns[pick.visit - 1]).ring_position, p_call.cursor_after),
        NULL::bigint, coalesce((c_turns[pick.visit]).ring_position, p_call.cursor_after),
        (p_plan.visits[pick.visit]).ring_position, run.scope_key,
        CASE pick.work_class
            WHEN 'admitted_ready' THEN 'admitted_reacquisition'
            WHEN 'expired' THEN 'expired_recovery'
            ELSE 'queued_promotion'
        END,
        NULL::integer, 1::bigint, NULL::integer, NULL::jsonb;

    IF p_picked.served IS NOT NULL THEN
        -- Read before the rows are updated and get other tids.
        v_members := ARRAY (
            SELECT (SELECT part.scope_key FROM tenantfair_partition AS part WHERE part.ctid = served.partition)
            FROM unnest(p_picked.served) AS served (partition)
        );
    END IF;
    UPDATE tenantfair_partition AS part
    SET
        admission_epoch = part.admission_epoch + 1,
        updated_at = p_now,
        bucket_empty_at = CASE
            WHEN coalesce(part.rate_micros, p_policy.rate_micros) IS NULL THEN part.bucket_empty_at
            ELSE tenantfair_spend(part, p_policy, p_now, tenantfair_admissions(p_picked.picks, part.ctid))
        END
    WHERE part.ctid = ANY (ARRAY (SELECT pick.partition FROM unnest(p_picked.picks) AS pick));
    IF p_picked.served IS NOT NULL THEN
        PERFORM tenantfair_rotate(v_members, p_queues);
        PERFORM tenantfair_charge_groups(p_picked.picks, p_picked.served, v_members, p_policy, p_now);
    END IF;
    IF p_plan.is_loan THEN
        -- The microseconds keep the order of the loans. With equal times the first position would win every tie.
        FOR i IN 1..cardinality(p_plan.visits) LOOP
            UPDATE tenantfair_partition SET lent_at = p_now + (i - 1) * interval '1 microsecond'
            WHERE scope_key = (p_plan.visits[i]).scope_key
                AND EXISTS (SELECT FROM unnest(p_picked.picks) AS pick WHERE pick.visit = i);
        END LOOP;
    END IF;
END
$tenantfair_lease_runs$;
