-- Written by `make sql`; do not edit.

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

CREATE OR REPLACE FUNCTION tenantfair_begin_walk(p_call tenantfair_call, p_queues text[], p_demand integer)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_begin_walk$
DECLARE
    v_walk    tenantfair_request := p_call.request;
    v_ignored text;
BEGIN
    v_walk.queues := p_queues;
    v_walk.demand := p_demand;
    -- The triggers of a certificate read this.
    v_ignored := set_config('tenantfair.claim', json_build_array(p_call.snapshot, v_walk)::text, true);
    p_call.walk := v_walk;
    p_call.origin := tenantfair_load_cursor(p_call.policy, p_queues);
    p_call.cursor := p_call.origin;
    p_call.demand_left := p_demand;
    p_call.grants_left := tenantfair_max_grants();
    p_call.visits_left := (p_call.policy).scan_budget;
    p_call.passed := '{}';
    p_call.refused := '{}';
    p_call.spare_runs := NULL;
    p_call.has_parked := false;
    p_call.is_cut := false;
    p_call.has_read_all := false;
    RETURN p_call;
END
$tenantfair_begin_walk$;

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

CREATE OR REPLACE FUNCTION tenantfair_divide_among_sets(
    p_call tenantfair_call, p_sets tenantfair_set[], p_lendable integer, p_spent jsonb
)
    RETURNS TABLE (queue_set tenantfair_set, loans integer, takers tenantfair_visit[], passed bigint[])
    LANGUAGE plpgsql
AS $tenantfair_divide_among_sets$
DECLARE
    c_request CONSTANT tenantfair_request := p_call.request;
    c_limits  CONSTANT jsonb := (p_call.policy).queue_limits;
    -- Null for a set without room.
    c_names   CONSTANT text[] := ARRAY (SELECT CASE WHEN room > 0 THEN name END FROM unnest(p_sets));
    c_plan    CONSTANT tenantfair_plan := tenantfair_rank_loans(ARRAY (
        SELECT own FROM unnest(p_call.borrowers) AS own
        WHERE own.partition IS NOT NULL
            AND EXISTS (SELECT FROM tenantfair_waits_in(own.ring_position, c_names, c_request.queues, c_limits, p_spent) OFFSET 0)
    ), p_lendable, NULL, '{}', c_request);
BEGIN
    RETURN QUERY
    SELECT
        p_sets[chosen.place], sum(c_plan.shares[taker.ordinality])::integer, array_agg(c_plan.visits[taker.ordinality]),
        ARRAY (
            SELECT ring_position FROM unnest(p_call.borrowers)
            WHERE partition IS NOT NULL AND ring_position <> ALL (array_agg(taker.ring_position))
        )
    FROM unnest(c_plan.visits) WITH ORDINALITY AS taker
    CROSS JOIN LATERAL (
        SELECT array_position(c_names, waits.name) AS place
        FROM (SELECT DISTINCT * FROM tenantfair_waits_in(taker.ring_position, c_names, c_request.queues, c_limits, p_spent)) AS waits
        ORDER BY CASE WHEN count(*) OVER () > 1 THEN (
            SELECT count(*) FROM (SELECT taker.scope_key UNION SELECT * FROM tenantfair_holders(taker.scope_key)) AS member
            CROSS JOIN LATERAL (SELECT * FROM tenantfair_live_claims(member.scope_key, c_request) OFFSET 0) AS live
            WHERE waits.name = CASE WHEN c_limits ? live.queue_name THEN live.queue_name ELSE '' END
        ) END, place
        LIMIT 1
    ) AS chosen
    GROUP BY chosen.place
    ORDER BY chosen.place;
END
$tenantfair_divide_among_sets$;

CREATE OR REPLACE FUNCTION tenantfair_end_set_walk(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_end_set_walk$
DECLARE
    c_earlier CONSTANT integer := cardinality(p_call.outcomes) - ((p_call.walk).demand - p_call.demand_left);
    v_set     tenantfair_set := p_call.queue_set;
    v_policy  tenantfair_policy := p_call.policy;
    v_granted record;
    v_stored  record;
BEGIN
    p_call := tenantfair_end_walk(p_call);
    IF p_call.disposition = 'budget' THEN
        p_call.has_more := true;
        -- A walk that has used up its grants or its scan budget may have left a tenant below its share waiting.
        p_call.may_lend := p_call.may_lend
            AND v_policy.scan_budget - p_call.visits_left < least(tenantfair_max_grants(), v_policy.scan_budget);
    END IF;
    IF cardinality(p_call.outcomes) > c_earlier THEN
        SELECT array_agg(run_id) AS runs, bool_or(is_poison) AS has_poison INTO v_granted FROM unnest(p_call.outcomes[c_earlier + 1:]);
        -- Poison frees a slot, which the tenant may want in a set that has had its walk.
        p_call.has_more := p_call.has_more OR v_granted.has_poison;
        IF c_earlier = 0 THEN
            v_policy.queue_order := (v_policy.queue_order - v_set.key) || to_jsonb(v_set.key);
        END IF;
        IF v_set.name <> '' THEN
            v_policy.queue_buckets := tenantfair_spend_queue(v_set.name, v_granted.runs, v_policy, (p_call.walk).now);
            SELECT room, opens_at INTO v_set.room, v_set.opens_at
            FROM tenantfair_queue_allowance(v_set.name, v_policy, (p_call.walk).now, (p_call.walk).expired_before);
            p_call.queue_set := v_set;
            p_call.eligible_at := least(p_call.eligible_at, CASE v_set.room WHEN 0 THEN v_set.opens_at END);
        END IF;
        IF (v_policy.queue_order, v_policy.queue_buckets) <> ((p_call.policy).queue_order, (p_call.policy).queue_buckets) THEN
            UPDATE tenantfair_policy SET queue_order = v_policy.queue_order, queue_buckets = v_policy.queue_buckets
            WHERE ctid = (SELECT ctid FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1);
        END IF;
    END IF;
    -- The next walk needs the policy as it is stored, with its own share and its cursor.
    SELECT stored AS policy, stored.ctid AS version INTO v_stored FROM tenantfair_policy AS stored
    WHERE stored.id >= 1 ORDER BY stored.id DESC LIMIT 1;
    IF v_stored.version <> p_call.policy_row AND pg_current_snapshot()::text <> p_call.snapshot THEN
        -- The bound counts each walk that stores its cursor as one claim. So the next must see what others have committed.
        p_call.snapshot := pg_current_snapshot()::text;
        p_call.borrowers := '{}';
        p_call.is_tidy := false;
        p_call.has_more_alarms := EXISTS (SELECT FROM tenantfair_due_alarms((p_call.walk).now, (p_call.walk).expired_before, 1));
    END IF;
    p_call.policy := v_stored.policy;
    p_call.policy_row := v_stored.version;
    RETURN p_call;
END
$tenantfair_end_set_walk$;

CREATE OR REPLACE FUNCTION tenantfair_end_walk(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_end_walk$
DECLARE
    v_ignored boolean;
BEGIN
    IF p_call.demand_left = 0 THEN
        p_call.disposition := 'filled';
    ELSIF p_call.is_done AND NOT p_call.has_more_alarms THEN
        p_call.disposition := 'exhausted';
        -- No tenant waits for this lap to end, so the next call may give it a new end.
        p_call.cursor.lap_end := NULL;
    ELSE
        p_call.disposition := 'budget';
    END IF;
    IF p_call.visits_left <= 0 AND p_call.demand_left = (p_call.walk).demand THEN
        PERFORM tenantfair_drop_nudges((p_call.cursor).ring_position);
    END IF;
    IF p_call.has_parked OR p_call.visits_left < (p_call.policy).scan_budget THEN
        -- step: save_cursor
        v_ignored := tenantfair_save_cursor(p_call.cursor, p_call.policy_row, (p_call.walk).now);
        p_call.has_changed := true;
    END IF;
    RETURN p_call;
END
$tenantfair_end_walk$;

CREATE OR REPLACE FUNCTION tenantfair_inspection_rows(p_visits tenantfair_inspection[], p_row tenantfair_claim_row)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE sql
    STABLE
AS $tenantfair_inspection_rows$
    SELECT own.* FROM unnest(p_visits) AS visit CROSS JOIN jsonb_populate_record(
        p_row, to_jsonb(visit) || jsonb_build_object('row_kind', 'inspection', 'epoch_delta', least(visit.outcome_count, 1))
    ) AS own
$tenantfair_inspection_rows$;

CREATE OR REPLACE FUNCTION tenantfair_lap_margin() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_lap_margin$ SELECT 32 $tenantfair_lap_margin$;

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
BEGIN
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

CREATE OR REPLACE FUNCTION tenantfair_lend(p_call tenantfair_call, p_reserve integer)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_lend$
DECLARE
    v_plan tenantfair_plan;
BEGIN
    WHILE p_call.demand_left > p_reserve AND p_call.grants_left > 0 LOOP
        -- step: plan_loans
        IF NOT p_call.has_read_all THEN
            p_call.borrowers := tenantfair_unvisited(p_call);
            p_call.borrowers := (tenantfair_read_ring(p_call, 0, tenantfair_lap_end(), NULL)).borrowers;
        END IF;
        EXIT WHEN p_call.borrowers = '{}';
        v_plan := tenantfair_rank_loans(
            p_call.borrowers, p_call.demand_left - p_reserve, p_call.grants_left, p_call.refused, p_call.walk
        );
        EXIT WHEN v_plan.shares IS NULL;
        p_call := tenantfair_serve(p_call, v_plan);
    END LOOP;
    p_call.is_done := p_call.grants_left > 0 AND NOT p_call.is_cut;
    RETURN p_call;
END
$tenantfair_lend$;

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

CREATE OR REPLACE FUNCTION tenantfair_make_picks(
    p_plan tenantfair_plan, p_demand integer, p_policy tenantfair_policy, p_request tenantfair_request, p_spare_runs jsonb,
    OUT picked tenantfair_picked, OUT spare_runs jsonb
)
    LANGUAGE plpgsql
AS $tenantfair_make_picks$
DECLARE
    v_spare    integer := 0;
    v_share    integer;
    -- A cursor is read row by row, so nothing is counted or locked once the demand is filled. Its nested loops keep
    -- the order of the visits and of each visit's candidates.
    tenantfair_candidates NO SCROLL CURSOR FOR
        SELECT
            visit.ordinality::integer AS visit,
            own.is_group,
            CASE WHEN v_spare > 0 THEN own.heads[own.share + 1:] END AS rest,
            candidate.*,
            held.*
        FROM unnest(p_plan.visits) WITH ORDINALITY AS visit
        CROSS JOIN LATERAL (
            SELECT
                part AS tenant,
                wanted.share,
                part.group_key IS NOT NULL AS is_group,
                -- Null unless the tenant has only queued runs to start. One more than the share shows whether it is spent.
                CASE
                    WHEN part.group_key IS NOT NULL THEN NULL
                    WHEN jsonb_array_length(p_spare_runs -> part.scope_key) > wanted.share THEN ARRAY (
                        SELECT jsonb_populate_recordset(NULL::tenantfair_candidate, p_spare_runs -> part.scope_key)
                    )
                    WHEN NOT EXISTS (SELECT FROM tenantfair_restartable(part.scope_key, p_request.now, p_request.expired_before))
                    THEN (
                        SELECT heads FROM tenantfair_admissible_head(
                            part, p_policy, p_request, wanted.share + 1 + v_spare, p_request.expired_before
                        )
                    )
                END AS heads
            FROM tenantfair_partition AS part
            CROSS JOIN (SELECT least(p_plan.shares[visit.ordinality], p_demand)) AS wanted (share)
            WHERE part.ctid = visit.partition
            OFFSET 0
        ) AS own
        CROSS JOIN LATERAL (
            SELECT
                id, version, visit.partition, 'queued_ready' AS work_class, eligible_at, is_poison,
                cardinality(own.heads) AS room
            FROM unnest(own.heads[:own.share])
            UNION ALL
            SELECT * FROM tenantfair_tenant_candidates(
                own.tenant, visit.partition, p_policy, p_request, own.share, own.share
            )
            WHERE own.heads IS NULL AND NOT own.is_group
            UNION ALL
            SELECT * FROM tenantfair_group_candidates(own.tenant, p_policy, p_request, own.share)
            WHERE own.is_group
            OFFSET 0
        ) AS candidate
        LEFT JOIN LATERAL (
            SELECT run.ctid AS locked, run.expires_at <= coalesce(run.started_at, p_request.now) AS is_late
            FROM tenantfair_run AS run WHERE run.id = candidate.id
            -- condition: lock_run
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS held ON true;
    v_visit    integer;
    v_granted  integer[] := array_fill(0, ARRAY[cardinality(p_plan.visits)]);
    v_promoted integer[] := v_granted;
    v_picks    tenantfair_pick[];
    v_is_spent boolean[];
    v_misses   text[];
    v_served   tid[];
    v_blocked  tid[];
    v_has_poison boolean := false;
BEGIN
    -- With many visits, most of what is kept would not be lent.
    IF p_plan.is_whole AND p_policy.share = 'slots' AND cardinality(p_plan.shares) * p_demand <= 128 THEN
        v_spare := p_demand;
        FOREACH v_share IN ARRAY p_plan.shares LOOP
            v_spare := greatest(0, v_spare - v_share);
        END LOOP;
    END IF;
    FOR v_run IN tenantfair_candidates LOOP
        v_visit := v_run.visit;
        CONTINUE WHEN v_granted[v_visit] = p_plan.shares[v_visit]
            OR v_run.work_class = 'queued_ready' AND v_promoted[v_visit] = v_run.room;
        IF v_run.is_group THEN
            IF v_run.partition IS NOT NULL THEN
                v_served := array_remove(v_served, v_run.partition) || v_run.partition;
            END IF;
            IF v_run.work_class = 'passed' THEN
                v_misses[v_visit] := 'cut_short';
                CONTINUE;
            END IF;
        END IF;

        IF v_run.locked IS DISTINCT FROM v_run.version THEN
            v_misses[v_visit] := CASE WHEN v_run.locked IS NULL THEN coalesce(v_misses[v_visit], 'lock_miss') ELSE 'stale' END;
            IF v_run.work_class = 'queued_ready' THEN
                v_blocked := v_blocked || v_run.partition;
            END IF;
            CONTINUE;
        ELSIF v_run.work_class = 'queued_ready' THEN
            IF v_run.partition = ANY (v_blocked) THEN
                v_misses[v_visit] := coalesce(nullif(v_misses[v_visit], 'lock_miss'), 'denied');
                CONTINUE;
            END IF;
            v_promoted[v_visit] := v_promoted[v_visit] + 1;
            v_is_spent[v_visit] := v_promoted[v_visit] = v_run.room;
            IF v_run.is_late THEN
                v_run.work_class := 'queued_late';
            END IF;
        END IF;

        v_granted[v_visit] := v_granted[v_visit] + 1;
        v_picks := v_picks || ROW(
            v_visit, v_granted[v_visit], v_run.version, v_run.partition, v_run.work_class, v_run.eligible_at, v_run.is_poison
        )::tenantfair_pick;
        EXIT WHEN cardinality(v_picks) = p_demand;
        IF v_run.is_poison THEN
            -- Poison uses no slot, so the runs after it have more room than was read.
            v_has_poison := true;
        ELSIF cardinality(v_run.rest) > 0 AND v_granted[v_visit] = p_plan.shares[v_visit] AND NOT v_has_poison THEN
            spare_runs[(p_plan.visits[v_visit]).scope_key] := to_jsonb(v_run.rest);
        END IF;
    END LOOP;
    picked := ROW(
        v_picks, CASE cardinality(v_picks) WHEN p_demand THEN v_visit ELSE cardinality(p_plan.visits) END,
        v_granted, v_is_spent, v_misses, v_served
    );
END
$tenantfair_make_picks$;

CREATE OR REPLACE FUNCTION tenantfair_max_grants() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_max_grants$ SELECT 32 $tenantfair_max_grants$;

CREATE OR REPLACE FUNCTION tenantfair_max_weight() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_max_weight$ SELECT 256 $tenantfair_max_weight$;

CREATE OR REPLACE FUNCTION tenantfair_next_turns(p_call tenantfair_call, OUT plan tenantfair_plan, OUT borrowers tenantfair_visit[])
    LANGUAGE plpgsql
AS $tenantfair_next_turns$
DECLARE
    c_cursor CONSTANT tenantfair_cursor := p_call.cursor;
    -- As many positions as the demand. After a visit without a grant, as many as the budgets allow.
    c_limit  CONSTANT integer := least(CASE WHEN p_call.refused = '{}' THEN p_call.demand_left END, p_call.grants_left, p_call.visits_left);
    -- A turn that is not over comes first.
    c_after  CONSTANT bigint := c_cursor.ring_position - (c_cursor.turn_used > 0)::integer;
    v_read   record := tenantfair_read_ring(p_call, c_after, c_cursor.lap_end, c_limit);
    v_visits tenantfair_visit[] := v_read.waiting;
    c_in_lap CONSTANT integer := cardinality(v_visits);
    v_next_end bigint;
    v_is_whole boolean := false;
    v_rounds   integer := 1;
    v_visit    tenantfair_visit;
    v_shares   integer[];
BEGIN
    IF c_in_lap < c_limit THEN
        v_next_end := tenantfair_lap_end();
        p_call.borrowers := v_read.borrowers;
        -- With nothing left in this lap, the next one reaches the tenants beyond its end, if there are any.
        v_read := tenantfair_read_ring(
            p_call, 0, CASE WHEN c_in_lap = 0 AND v_next_end <> c_cursor.lap_end THEN v_next_end ELSE c_after END, c_limit - c_in_lap
        );
        v_visits := v_visits || v_read.waiting;
        -- The plan is whole if it has not reached the limit, and no position lies beyond this lap's end.
        v_is_whole := cardinality(v_visits) < c_limit AND (c_in_lap = 0 OR v_next_end - tenantfair_lap_margin() <= c_cursor.lap_end);
        IF v_is_whole AND (p_call.policy).share = 'starts' AND c_cursor.turn_used = 0 AND v_visits <> '{}' THEN
            v_rounds := greatest(1, least(
                CASE WHEN cardinality(v_visits) > 1 THEN 8 END,
                p_call.demand_left / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)
            ));
        END IF;
    END IF;
    FOREACH v_visit IN ARRAY v_visits LOOP
        -- A weight that was lowered during a turn leaves it one more start.
        v_shares := v_shares || greatest(1, v_rounds * v_visit.weight - greatest(
            v_visit.running, CASE v_visit.ring_position WHEN c_cursor.ring_position THEN c_cursor.turn_used END
        ));
    END LOOP;
    plan := ROW(v_visits, v_shares, false, v_is_whole, c_in_lap, v_next_end);
    borrowers := v_read.borrowers;
END
$tenantfair_next_turns$;

CREATE OR REPLACE FUNCTION tenantfair_only_counted(p_queue text) RETURNS text LANGUAGE sql IMMUTABLE
AS $tenantfair_only_counted$ SELECT E'\t' || p_queue $tenantfair_only_counted$;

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

CREATE OR REPLACE FUNCTION tenantfair_read_ring(
    p_call tenantfair_call, p_after bigint, p_until bigint, p_limit integer,
    OUT waiting tenantfair_visit[], OUT borrowers tenantfair_visit[]
)
    LANGUAGE plpgsql
AS $tenantfair_read_ring$
DECLARE
    c_walk     CONSTANT tenantfair_request := p_call.walk;
    c_by_slots CONSTANT boolean := (p_call.policy).share = 'slots';
    -- Only loans need the exact number of a borrower's live claims.
    c_is_exact CONSTANT boolean := (p_call.request).demand > p_call.reserve;
    v_queues   text[] := c_walk.queues;
    v_skipped  bigint[] := p_call.passed;
    v_visit    tenantfair_visit;
    c_positions NO SCROLL CURSOR FOR
        SELECT
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at,
            -- Nudges pile up on a tenant that always has work, so a visit that finds too many parks it.
            part.scope_key IS NOT NULL AND NOT tenantfair_is_borrower(part.running, part.weight) AND EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(nudge.era) = 0
                    AND nudge.ring_position = ring.ring_position
                OFFSET tenantfair_untidy_nudges() - 1
            )
        FROM tenantfair_ring(p_after, p_until, v_queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS place ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE
                    WHEN NOT c_by_slots THEN NULL
                    WHEN group_key IS NOT NULL THEN tenantfair_running(scope_key, c_walk)
                    ELSE cardinality(ARRAY (
                        SELECT true FROM tenantfair_live_claims(place.scope_key, c_walk)
                        LIMIT CASE WHEN NOT c_is_exact THEN weight END
                    ))
                END AS running
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE v_skipped = '{}' OR ring.ring_position NOT IN (SELECT unnest(v_skipped));
BEGIN
    -- Gives the cursor a unique name, which none of the caller's cursors has.
    c_positions := NULL;
    IF v_queues IS NULL AND (p_call.policy).queue_limits <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues((p_call.policy).queue_limits);
    END IF;
    IF c_by_slots AND p_call.borrowers <> '{}' THEN
        v_skipped := v_skipped || ARRAY (SELECT ring_position FROM unnest(p_call.borrowers));
    END IF;
    waiting := '{}';
    borrowers := p_call.borrowers;
    -- Row by row, because each row that is read locks a partition.
    OPEN c_positions;
    WHILE (cardinality(waiting) < p_limit) IS NOT FALSE LOOP
        FETCH c_positions INTO v_visit;
        EXIT WHEN NOT FOUND;
        IF tenantfair_is_borrower(v_visit.running, v_visit.weight) THEN
            borrowers := borrowers || v_visit;
        ELSE
            waiting := waiting || v_visit;
        END IF;
    END LOOP;
    CLOSE c_positions;
END
$tenantfair_read_ring$;

CREATE OR REPLACE FUNCTION tenantfair_run_call(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_run_call$
BEGIN
    p_call := tenantfair_begin_walk(p_call, (p_call.request).queues, (p_call.request).demand);
    IF (p_call.policy).paused THEN
        p_call.disposition := 'exhausted';
        RETURN p_call;
    END IF;
    p_call := tenantfair_wake(p_call);
    p_call := tenantfair_take_turns(p_call);
    IF p_call.is_done AND p_call.may_lend THEN
        p_call := tenantfair_lend(p_call, p_call.reserve);
    END IF;
    p_call := tenantfair_end_walk(p_call);
    p_call.eligible_at := CASE p_call.disposition WHEN 'exhausted' THEN tenantfair_next_alarm((p_call.request).now) END;
    RETURN p_call;
END
$tenantfair_run_call$;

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

CREATE OR REPLACE FUNCTION tenantfair_serve(p_call tenantfair_call, p_plan tenantfair_plan)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_serve$
DECLARE
    v_made       record;
    v_picked     tenantfair_picked;
    v_members    text[];
    v_parked     bigint[];
    v_reasons    jsonb;
    v_visit      tenantfair_visit;
    v_inspection tenantfair_inspection;
    -- Whether no tenant waits for a turn, apart from those of this plan.
    v_is_last    boolean := p_plan.is_whole IS TRUE;
BEGIN
    IF p_plan.shares IS NULL THEN
        p_call.has_read_all := true;
        p_call.is_done := true;
        RETURN p_call;
    END IF;
    -- step: pick
    v_made := tenantfair_make_picks(p_plan, p_call.demand_left, p_call.policy, p_call.walk, p_call.spare_runs);
    v_picked := v_made.picked;
    p_call.spare_runs := v_made.spare_runs;
    p_call.demand_left := p_call.demand_left - coalesce(cardinality(v_picked.picks), 0);
    IF v_picked.served IS NOT NULL THEN
        -- Read before the rows are updated and get other tids.
        v_members := ARRAY (
            SELECT (SELECT part.scope_key FROM tenantfair_partition AS part WHERE part.ctid = served.partition)
            FROM unnest(v_picked.served) AS served (partition)
        );
    END IF;
    IF v_picked.picks IS NOT NULL OR v_members IS NOT NULL THEN
        -- step: lease
        p_call.outcomes := p_call.outcomes || tenantfair_lease_picks(p_call, p_plan, v_picked, v_members);
    END IF;

    FOR i IN 1..v_picked.visited LOOP
        -- Getting less than its share shows that a tenant has nothing left, unless the demand ran out.
        IF v_picked.is_spent[i] OR (p_plan.visits[i]).is_untidy
            OR v_picked.granted[i] < p_plan.shares[i] AND NOT (p_call.demand_left = 0 AND i = v_picked.visited)
        THEN
            v_parked := v_parked || (p_plan.visits[i]).ring_position;
        END IF;
    END LOOP;
    IF v_parked IS NOT NULL THEN
        v_reasons := tenantfair_park(v_parked, p_call.policy, (p_call.walk).now, (p_call.walk).expired_before);
        v_is_last := v_is_last AND NOT tenantfair_has_moved(v_parked, v_reasons);
    END IF;

    v_inspection.cursor_after := (p_call.cursor).ring_position;
    FOR i IN 1..v_picked.visited LOOP
        v_visit := p_plan.visits[i];
        v_inspection := ROW(
            cardinality(p_call.inspections) + 1, v_visit.ring_position, v_visit.scope_key, v_inspection.cursor_after,
            CASE WHEN p_plan.is_loan THEN v_inspection.cursor_after ELSE v_visit.ring_position END, 'grant', v_picked.granted[i]
        );
        IF v_inspection.outcome_count > 0 THEN
            p_call.grants_left := p_call.grants_left - 1;
        ELSE
            p_call.refused := p_call.refused || v_visit.ring_position;
            v_inspection.disposition := coalesce(
                CASE WHEN v_visit.is_skipped THEN 'partition_lock_skip' END, nullif(v_picked.misses[i], 'cut_short'),
                replace(v_reasons ->> v_visit.ring_position::text, 'at_cap', 'cap_debt_denial'), 'empty_page'
            );
        END IF;
        p_call.inspections := p_call.inspections || v_inspection;
    END LOOP;
    p_call.is_tidy := false;
    p_call.visits_left := p_call.visits_left - v_picked.visited;
    p_call.is_cut := p_call.is_cut OR ('cut_short' = ANY (v_picked.misses)) IS TRUE;

    -- A grant may have made a new borrower or changed a count, and loans must not rank stale ones.
    p_call.has_read_all := v_is_last AND v_picked.picks IS NULL;
    p_call.is_done := p_call.has_read_all;
    IF v_is_last AND (p_call.policy).share = 'slots' AND v_picked.granted = p_plan.shares AND (p_call.cursor).turn_used = 0 THEN
        -- After turns, every tenant that waited is a borrower now. Loans set `is_done` anew.
        p_call.is_done := NOT EXISTS (SELECT FROM unnest(v_picked.picks) WHERE is_poison);
    END IF;
    IF NOT p_plan.is_loan THEN
        p_call.cursor := tenantfair_advance(p_call.cursor, p_plan, v_picked, p_call.demand_left = 0);
    END IF;
    RETURN p_call;
END
$tenantfair_serve$;

CREATE OR REPLACE FUNCTION tenantfair_take_turns(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_take_turns$
DECLARE
    v_next   record;
    v_plan   tenantfair_plan;
    v_untidy bigint[];
BEGIN
    p_call.is_done := false;
    WHILE NOT p_call.is_done AND least(p_call.demand_left, p_call.grants_left, p_call.visits_left) > 0 LOOP
        -- step: plan
        v_next := tenantfair_next_turns(p_call);
        v_plan := v_next.plan;
        p_call.borrowers := v_next.borrowers;
        p_call := tenantfair_serve(p_call, v_plan);
        CONTINUE WHEN NOT v_plan.is_whole OR p_call.demand_left = 0;

        IF NOT p_call.has_read_all AND tenantfair_next_nudged(0, 9223372036854775807, NULL, tenantfair_eras()) IS NULL THEN
            -- The plan has parked the last tenant. One lookup shows that for less than the next plan would cost.
            p_call.borrowers := '{}';
            p_call.has_read_all := true;
            p_call.is_done := true;
        ELSIF p_call.is_done AND (p_call.policy).share = 'slots' THEN
            -- Borrowers get no visit, so their nudges are tidied here. That can put another tenant on the walk.
            -- An empty plan has just read every borrower, so it is enough to check those.
            p_call.is_tidy := p_call.is_tidy OR v_plan.shares IS NULL AND tenantfair_are_tidy(p_call.borrowers);
            EXIT WHEN p_call.is_tidy;
            v_untidy := tenantfair_untidy_positions();
            EXIT WHEN v_untidy = '{}';
            p_call.is_done := NOT tenantfair_has_moved(
                v_untidy, tenantfair_park(v_untidy, p_call.policy, (p_call.walk).now, (p_call.walk).expired_before)
            );
            p_call.borrowers := ARRAY (SELECT own FROM unnest(p_call.borrowers) AS own WHERE ring_position <> ALL (v_untidy));
            p_call.has_read_all := false;
            p_call.has_parked := true;
        END IF;
    END LOOP;
    p_call.is_done := p_call.is_done AND NOT p_call.is_cut;
    RETURN p_call;
END
$tenantfair_take_turns$;

CREATE OR REPLACE FUNCTION tenantfair_untidy_nudges() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_untidy_nudges$ SELECT 64 $tenantfair_untidy_nudges$;

CREATE OR REPLACE FUNCTION tenantfair_unvisited(p_call tenantfair_call)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_unvisited$
BEGIN
    RETURN CASE WHEN p_call.borrowers = '{}' THEN '{}' ELSE ARRAY (
        SELECT own FROM unnest(p_call.borrowers) AS own
        WHERE own.ring_position NOT IN (SELECT ring_position FROM unnest(p_call.inspections))
    ) END;
END
$tenantfair_unvisited$;

CREATE OR REPLACE FUNCTION tenantfair_waits_in(p_position bigint, p_sets text[], p_queues text[], p_limits jsonb, p_spent jsonb)
    RETURNS TABLE (name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_waits_in$
    SELECT name FROM tenantfair_nudge AS nudge CROSS JOIN LATERAL (
        SELECT unnest(p_sets) WHERE nudge.queue_name = ''
        UNION ALL
        SELECT CASE WHEN p_limits ? nudge.queue_name THEN nudge.queue_name ELSE '' END
        WHERE nudge.queue_name <> '' AND (nudge.queue_name = ANY (p_queues)) IS NOT FALSE
    ) AS own (name)
    WHERE nudge.ring_position > 0 AND nudge.ring_position = p_position
        AND name = ANY (p_sets) AND (p_spent -> name @> to_jsonb(p_position)) IS NOT TRUE
$tenantfair_waits_in$;

CREATE OR REPLACE FUNCTION tenantfair_wake(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_wake$
DECLARE
    c_budget CONSTANT integer := (p_call.policy).scan_budget;
    c_walk   CONSTANT tenantfair_request := p_call.walk;
    v_due    record;
BEGIN
    IF NOT p_call.has_more_alarms THEN
        RETURN p_call;
    END IF;
    -- step: take_alarms
    SELECT array_agg(ring_position) AS positions, count(*) - count(recheck_since) AS timers, count(recheck_since) AS rechecks
    INTO v_due FROM tenantfair_due_alarms(c_walk.now, c_walk.expired_before, c_budget);
    p_call.has_more_alarms := greatest(v_due.timers, v_due.rechecks) >= c_budget;
    IF v_due.positions IS NOT NULL THEN
        PERFORM tenantfair_park(ARRAY (SELECT DISTINCT unnest(v_due.positions)), p_call.policy, c_walk.now, c_walk.expired_before);
        p_call.has_parked := true;
    END IF;
    -- Timers that are left over keep the walk from lending. Rechecks do not.
    IF v_due.timers >= c_budget THEN
        p_call.is_cut := true;
        PERFORM tenantfair_drop_timers(c_walk.now);
    END IF;
    RETURN p_call;
END
$tenantfair_wake$;
