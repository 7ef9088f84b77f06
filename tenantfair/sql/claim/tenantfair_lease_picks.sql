-- The writes of a grant: the only UPDATE that admits runs, and what it is charged to.

-- Leases or poisons the picked runs. p_members names the partitions of `p_picked.served`.
CREATE OR REPLACE FUNCTION tenantfair_lease_picks(
    p_call tenantfair_call, p_plan tenantfair_plan, p_picked tenantfair_picked, p_members text[]
)
    RETURNS tenantfair_outcome[]
    LANGUAGE plpgsql
AS $tenantfair_lease_picks$
DECLARE
    c_now     CONSTANT timestamptz := (p_call.walk).now;
    c_worker  CONSTANT text := current_setting('application_name');
    -- The tokens of a call differ in their last four digits: random bytes cost as much as writing the row.
    c_tokens  CONSTANT text := left(p_call.token::text, -4);
    c_earlier CONSTANT integer := cardinality(p_call.outcomes);
    c_workers_kept CONSTANT integer := 32;
    v_outcomes tenantfair_outcome[];
    v_rated    jsonb;
BEGIN
    IF (p_call.policy).queue_rates <> '{}' THEN
        v_rated := tenantfair_rated_admissions(p_picked.picks, p_call.policy);
    END IF;
    WITH leased (outcome) AS (
        UPDATE tenantfair_run AS run
        SET
            -- No change: named here, the generated scope_key is compiled once and not for each row.
            tenant_id = run.tenant_id,
            wake_at = NULL,
            claim_token = CASE
                WHEN NOT pick.is_poison THEN (c_tokens || (1000 + c_earlier + pick.ordinality)::text)::uuid
            END,
            claimed_at = CASE WHEN NOT pick.is_poison THEN c_now END,
            claimed_by = CASE WHEN NOT pick.is_poison THEN c_worker END,
            tenant_admitted_at = CASE WHEN NOT pick.is_poison THEN coalesce(run.tenant_admitted_at, c_now) END,
            claim_attempts = run.claim_attempts + (NOT pick.is_poison)::integer,
            poisoned_at = CASE WHEN pick.is_poison THEN c_now END,
            poison_reason = CASE WHEN pick.is_poison THEN 'max_claim_attempts_exceeded' END,
            started_at = CASE WHEN pick.is_poison THEN run.started_at ELSE coalesce(run.started_at, c_now) END,
            last_attempted_at = CASE WHEN pick.is_poison THEN run.last_attempted_at ELSE c_now END,
            worker_ids = CASE
                WHEN pick.is_poison THEN run.worker_ids
                -- A value that raw SQL made something other than a list must not fail the call.
                WHEN jsonb_typeof(run.worker_ids) = 'array' THEN run.worker_ids - (-c_workers_kept) || to_jsonb(c_worker)
                ELSE jsonb_build_array(c_worker)
            END
        FROM unnest(p_picked.picks) WITH ORDINALITY AS pick
        WHERE run.ctid = pick.version
        RETURNING ROW(
            run.run_id, cardinality(p_call.inspections) + pick.visit, pick.ordinal,
            CASE pick.work_class WHEN 'queued_late' THEN 'queued_ready' ELSE pick.work_class END, pick.eligible_at, pick.is_poison
        )::tenantfair_outcome
    )
    SELECT array_agg(outcome) INTO v_outcomes FROM leased;

    UPDATE tenantfair_partition AS part
    SET
        admission_epoch = part.admission_epoch + 1,
        updated_at = c_now,
        bucket_empty_at = CASE
            WHEN coalesce(part.rate_micros, (p_call.policy).rate_micros) IS NULL THEN part.bucket_empty_at
            ELSE tenantfair_spend(part, p_call.policy, c_now, tenantfair_admissions(p_picked.picks, part.ctid))
        END,
        queue_buckets = CASE
            WHEN v_rated ? part.scope_key THEN tenantfair_spend_in_queues(part, p_call.policy, c_now, v_rated -> part.scope_key)
            ELSE part.queue_buckets
        END
    WHERE part.ctid = ANY (ARRAY (SELECT pick.partition FROM unnest(p_picked.picks) AS pick));
    IF p_picked.served IS NOT NULL THEN
        PERFORM tenantfair_rotate(p_members, (p_call.walk).queues);
        PERFORM tenantfair_charge_groups(p_picked.picks, p_picked.served, p_members, p_call.policy, c_now);
        PERFORM tenantfair_refresh(NULL, p_members, p_call.policy, p_call.walk);
    END IF;
    IF p_plan.is_loan THEN
        -- The microseconds keep the order of the loans. With equal times the first position would win every tie.
        FOR i IN 1..cardinality(p_plan.visits) LOOP
            UPDATE tenantfair_partition SET lent_at = c_now + (i - 1) * interval '1 microsecond'
            WHERE scope_key = (p_plan.visits[i]).scope_key
                AND EXISTS (SELECT FROM unnest(p_picked.picks) AS pick WHERE pick.visit = i);
        END LOOP;
    END IF;
    RETURN v_outcomes;
END
$tenantfair_lease_picks$;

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

-- The same by tenant and queue, for the queues in which tenants have a rate. The picks must not be leased yet.
CREATE OR REPLACE FUNCTION tenantfair_rated_admissions(p_picks tenantfair_pick[], p_policy tenantfair_policy)
    RETURNS jsonb
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_rated_admissions$
BEGIN
    RETURN (
        SELECT jsonb_object_agg(scope_key, queues)
        FROM (
            SELECT scope_key, jsonb_object_agg(queue_name, admitted) AS queues
            FROM (
                SELECT run.scope_key, run.queue_name, count(*) AS admitted FROM tenantfair_run AS run
                WHERE p_policy.queue_rates ? run.queue_name AND run.ctid = ANY (ARRAY (
                    SELECT version FROM unnest(p_picks) WHERE work_class = 'queued_ready' AND NOT is_poison
                ))
                GROUP BY run.scope_key, run.queue_name
            ) AS lane
            GROUP BY scope_key
        ) AS tenant
    );
END
$tenantfair_rated_admissions$;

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

-- A run that a call has leased or poisoned, and in which of its visits.
CREATE TYPE tenantfair_outcome AS (
    run_id      uuid,
    visit       integer,
    ordinal     integer,
    work_class  text,
    eligible_at timestamptz,
    is_poison   boolean
);
