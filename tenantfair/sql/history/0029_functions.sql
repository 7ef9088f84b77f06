-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_are_tidy(p_borrowers tenantfair_visit[])
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_are_tidy$
DECLARE
    c_eras CONSTANT bigint[] := tenantfair_eras();
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM unnest(p_borrowers) AS borrower
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY (c_eras) AND num_nulls(era) = 0 AND ring_position = borrower.ring_position
                LIMIT tenantfair_untidy_nudges()
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE borrower.partition IS NULL OR cardinality(named.scopes) = tenantfair_untidy_nudges() OR borrower.scope_key <> ANY (named.scopes)
    );
END
$tenantfair_are_tidy$;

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
    c_reads_clock CONSTANT boolean := p_now IS NULL AND p_expired_before IS NULL;
    c_max_outcomes CONSTANT integer := 256;
    v_locked  record;
    v_call    tenantfair_call;
    v_row     tenantfair_claim_row;
    v_ignored text;
BEGIN
    IF (
        (c_reads_clock OR isfinite(p_now) AND p_expired_before <= p_now)
        AND p_demand > 0 AND p_max_attempts > 0 AND p_reserve >= 0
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
        v_ignored := set_config('lock_timeout', '250ms', true);
    END IF;
    v_locked := tenantfair_lock_policy();
    v_row.call_token := gen_random_uuid();
    v_row.transaction_id := pg_current_xact_id_if_assigned()::text::bigint;
    v_row.demand := p_demand;
    IF v_locked.refusal IS NULL THEN
        IF c_reads_clock THEN
            p_now := clock_timestamp();
            p_expired_before := p_now - make_interval(secs => (v_locked.policy).lease_seconds);
        END IF;
        v_call.request := ROW(
            p_now, tenantfair_cutoff((v_locked.policy).lease_recovery, p_expired_before), least(p_demand, c_max_outcomes),
            p_max_attempts, p_preference, p_queues
        );
        v_call.reserve := p_reserve;
        v_call.policy := v_locked.policy;
        v_call.policy_row := v_locked.version;
        v_call.token := v_row.call_token;
        v_call.snapshot := pg_current_snapshot()::text;
        v_call.may_lend := (v_locked.policy).share = 'slots' AND NOT (v_locked.policy).paused;
        v_call.has_more_alarms := true;
        v_call.borrowers := '{}';
        v_call.outcomes := '{}';
        v_call.inspections := '{}';
        IF (v_locked.policy).queue_limits = '{}' OR NOT (v_locked.policy).queue_limits ?| p_queues THEN
            v_call := tenantfair_run_call(v_call);
        ELSE
            -- Workers pass this in a setting, because earlier releases call this function with these arguments.
            v_call := tenantfair_run_sets(v_call, (current_setting('tenantfair.ahead', true) = 'true') IS TRUE);
        END IF;
        IF v_call.outcomes <> '{}' THEN
            RETURN QUERY SELECT * FROM tenantfair_outcome_rows(v_call.outcomes, v_call.inspections, v_row);
        END IF;
        IF p_trace THEN
            RETURN QUERY SELECT * FROM tenantfair_inspection_rows(v_call.inspections, v_row);
        END IF;
        RETURN NEXT tenantfair_call_row(v_call, v_row);
    ELSE
        SELECT 'error', v_locked.refusal, v_locked.phase, 0, 0
        INTO v_row.row_kind, v_row.error_reason, v_row.disposition, v_row.outcome_count, v_row.epoch_delta;
        RETURN NEXT v_row;
    END IF;
    v_ignored := set_config('lock_timeout', c_timeout, true);
END
$tenantfair_claim_queues$;

CREATE OR REPLACE FUNCTION tenantfair_contenders(
    p_sets text[], p_most integer, p_request tenantfair_request, p_policy tenantfair_policy
)
    RETURNS TABLE (
        ring_position bigint, set_name text, weight integer, lent_at timestamptz, running integer, in_set integer,
        in_unlimited integer
    )
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_contenders$
DECLARE
    c_queues CONSTANT text[] := ARRAY (
        SELECT name FROM unnest(coalesce(p_request.queues, tenantfair_nudged_queues('[]'))) AS name
        WHERE CASE WHEN p_policy.queue_limits ? name THEN name ELSE '' END = ANY (p_sets)
    );
BEGIN
    RETURN QUERY
    WITH busy AS (
        SELECT turn.ring_position, array_agg(live.set_name) AS sets
        FROM (
            SELECT run.scope_key, array_agg(CASE WHEN p_policy.queue_limits ? run.queue_name THEN run.queue_name ELSE '' END::text)
            FROM (
                SELECT run.scope_key, run.queue_name FROM tenantfair_run AS run
                WHERE run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
                    AND (run.queue_name = ANY (p_request.queues)) IS NOT FALSE
                ORDER BY run.scope_key, run.claimed_at
            ) AS run
            GROUP BY run.scope_key
        ) AS tenant (scope_key, sets)
        CROSS JOIN LATERAL (SELECT * FROM tenantfair_turn_of(tenant.scope_key) OFFSET 0) AS turn
        CROSS JOIN unnest(tenant.sets) AS live (set_name)
        GROUP BY turn.ring_position
    ),
    idle AS (
        SELECT ring.ring_position, '{}'::text[] FROM tenantfair_ring(0, tenantfair_lap_end(), c_queues) AS ring
        WHERE ring.ring_position NOT IN (SELECT busy.ring_position FROM busy)
        LIMIT p_most
    )
    SELECT
        own.ring_position, waits.name, part.weight::integer, part.lent_at, cardinality(own.sets),
        cardinality(array_positions(own.sets, waits.name)), cardinality(array_positions(own.sets, ''))
    FROM (TABLE busy UNION ALL TABLE idle) AS own
    CROSS JOIN LATERAL (SELECT DISTINCT * FROM tenantfair_waits_in(own.ring_position, p_sets, p_request.queues, p_policy.queue_limits, NULL)) AS waits
    CROSS JOIN LATERAL (
        SELECT part.weight, part.lent_at FROM tenantfair_partition AS part
        WHERE part.scope_key = (SELECT place.scope_key FROM tenantfair_schedule AS place WHERE place.ring_position = own.ring_position)
        LIMIT 1
    ) AS part;
END
$tenantfair_contenders$;

CREATE OR REPLACE FUNCTION tenantfair_kept_for_tokens(p_lendable integer, p_request tenantfair_request, p_policy tenantfair_policy)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_kept_for_tokens$
DECLARE
    v_queue text;
    v_kept  integer := 0;
BEGIN
    IF NOT p_policy.queue_limits @? '$.*.rate_micros' THEN
        RETURN 0;
    END IF;
    FOR v_queue IN
        SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable)
        WHERE room = 0 AND opens_at <= p_request.now + interval '1 minute' AND NOT p_policy.paused_queues ? name
    LOOP
        CONTINUE WHEN NOT EXISTS (SELECT FROM tenantfair_ring(0, tenantfair_lap_end(), ARRAY[v_queue]) OFFSET 1);
        v_kept := v_kept + (tenantfair_scarce_borrowers(v_queue, p_lendable - v_kept, p_request, p_policy)).has_taker::integer;
    END LOOP;
    RETURN v_kept;
END
$tenantfair_kept_for_tokens$;

CREATE OR REPLACE FUNCTION tenantfair_lap_end()
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_lap_end$
BEGIN
    RETURN coalesce((SELECT ring_position FROM tenantfair_schedule ORDER BY ring_position DESC LIMIT 1), 0) + tenantfair_lap_margin();
END
$tenantfair_lap_end$;

CREATE OR REPLACE FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_live_claims$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
        AND (p_request.queues IS NULL OR p_request.queues && ARRAY[run.queue_name::text, tenantfair_only_counted(run.queue_name), ''])
    ORDER BY run.claimed_at DESC
$tenantfair_live_claims$;

CREATE OR REPLACE FUNCTION tenantfair_name_nudges(p_request tenantfair_request, p_policy tenantfair_policy)
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_name_nudges$
DECLARE
    c_most      CONSTANT integer := 64;
    c_positions CONSTANT bigint[] := ARRAY (SELECT ring_position FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') LIMIT c_most);
BEGIN
    IF c_positions <> '{}' THEN
        PERFORM tenantfair_park(c_positions, p_policy, p_request.now, p_request.expired_before);
    END IF;
    RETURN c_positions <> '{}';
END
$tenantfair_name_nudges$;

CREATE OR REPLACE FUNCTION tenantfair_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_nudged$
    WITH RECURSIVE walk (after, step, best, until, eras, queues) AS (
        SELECT p_after, 0, NULL::bigint, p_until, p_eras, p_queues || ''::text
        UNION ALL
        SELECT
            CASE WHEN is_last THEN found.best ELSE after END,
            CASE WHEN is_last THEN 0 ELSE step + 1 END,
            CASE WHEN NOT is_last THEN found.best END,
            until, eras, queues
        FROM walk
        CROSS JOIN LATERAL (
            SELECT coalesce(CASE
                WHEN p_queues IS NULL THEN (
                    SELECT ring_position FROM tenantfair_nudge
                    WHERE era = eras[1 + step] AND num_nulls(era) = 0
                        AND ring_position > after AND ring_position <= coalesce(walk.best - 1, until)
                    ORDER BY ring_position LIMIT 1
                )
                ELSE (
                    SELECT ring_position FROM tenantfair_nudge
                    WHERE era = eras[1 + step / cardinality(queues)] AND queue_name = queues[1 + mod(step, cardinality(queues))]
                        AND ring_position > after AND ring_position <= coalesce(walk.best - 1, until)
                    ORDER BY ring_position LIMIT 1
                )
            END, walk.best)
            OFFSET 0
        ) AS found (best)
        CROSS JOIN LATERAL (
            SELECT (found.best = after + 1 OR step + 1 >= cardinality(eras) * cardinality(queues)) IS TRUE
        ) AS lookup (is_last)
        WHERE after < until
    )
    SELECT after FROM walk WHERE step = 0 AND after > p_after
$tenantfair_nudged$;

CREATE OR REPLACE FUNCTION tenantfair_queue_outlook(p_queue text, p_now timestamptz)
    RETURNS TABLE (opens_at timestamptz, reason text, cap integer, running integer)
    LANGUAGE plpgsql
    STABLE
    ROWS 1
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_queue_outlook$
DECLARE
    c_latest_finishes CONSTANT integer := 256;
BEGIN
    RETURN QUERY
    SELECT
        greatest(own.opens_at, CASE WHEN own.running < own.cap THEN (
            SELECT latest.finished_at
            FROM (
                SELECT finished_at, queue_name FROM tenantfair_run WHERE finished_at <= p_now
                ORDER BY finished_at DESC LIMIT c_latest_finishes
            ) AS latest
            WHERE latest.queue_name = p_queue
            LIMIT 1
        ) END),
        own.reason, own.cap, own.running
    FROM tenantfair_policy AS policy
    CROSS JOIN tenantfair_queue_allowance(
        p_queue, policy, p_now, tenantfair_cutoff(policy.lease_recovery, p_now - make_interval(secs => policy.lease_seconds))
    ) AS own
    WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair' AND policy.queue_limits ? p_queue;
END
$tenantfair_queue_outlook$;

CREATE OR REPLACE FUNCTION tenantfair_rank_loans(
    p_borrowers tenantfair_visit[], p_demand integer, p_limit integer, p_excluded bigint[], p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_rank_loans$
DECLARE
    v_borrowers tenantfair_visit[] := p_borrowers;
    v_borrower  tenantfair_visit;
    v_plan      tenantfair_plan;
BEGIN
    FOR i IN 1..cardinality(v_borrowers) LOOP
        CONTINUE WHEN (v_borrowers[i]).running <> tenantfair_max_weight();
        -- The count of a group has stopped here. The rest matters only if another borrower can get as far.
        v_borrower := v_borrowers[i];
        IF (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_borrower.scope_key) IS NOT NULL AND EXISTS (
            SELECT FROM unnest(v_borrowers) AS other
            WHERE other.ring_position <> ALL (p_excluded || v_borrower.ring_position)
                AND (other.running + p_demand) * v_borrower.weight > tenantfair_max_weight() * other.weight
        ) THEN
            v_borrower.running := tenantfair_group_running(v_borrower.scope_key, p_request, NULL);
            v_borrowers[i] := v_borrower;
        END IF;
    END LOOP;
    SELECT
        coalesce(array_agg(v_borrowers[loan.borrower] ORDER BY loan.first), '{}'),
        array_agg(loan.share ORDER BY loan.first),
        true
    INTO v_plan.visits, v_plan.shares, v_plan.is_loan
    FROM (
        SELECT start.borrower, count(*)::integer AS share, min(start.place) AS first
        FROM (
            SELECT
                borrower.ordinality AS borrower,
                row_number() OVER (
                    ORDER BY (borrower.running + earlier)::float8 / borrower.weight,
                        borrower.lent_at NULLS FIRST, borrower.ring_position
                ) AS place
            FROM unnest(v_borrowers) WITH ORDINALITY AS borrower
            CROSS JOIN generate_series(0, p_demand - 1) AS earlier
            WHERE borrower.ring_position <> ALL (p_excluded)
        ) AS start
        WHERE start.place <= p_demand
        GROUP BY start.borrower
        ORDER BY first
        LIMIT p_limit
    ) AS loan;
    RETURN v_plan;
END
$tenantfair_rank_loans$;

CREATE OR REPLACE FUNCTION tenantfair_running(p_scope text, p_request tenantfair_request)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_running$
BEGIN
    RETURN CASE
        WHEN (SELECT true FROM tenantfair_partition WHERE group_key = p_scope ORDER BY member_turn DESC LIMIT 1)
            THEN tenantfair_group_running(p_scope, p_request, tenantfair_max_weight())
        ELSE (SELECT count(*) FROM tenantfair_live_claims(p_scope, p_request))
    END;
END
$tenantfair_running$;

CREATE OR REPLACE FUNCTION tenantfair_scarce_borrowers(
    p_queue text, p_lendable integer, p_request tenantfair_request, p_policy tenantfair_policy,
    OUT passed bigint[], OUT has_taker boolean, OUT has_rivals boolean
)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_scarce_borrowers$
DECLARE
    c_open CONSTANT text[] := ARRAY (
        SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable) WHERE room > 0 AND NOT is_scarce AND name <> p_queue
    );
    c_is_rate CONSTANT boolean := (
        SELECT room IS DISTINCT FROM cap - running
        FROM tenantfair_queue_allowance(p_queue, p_policy, p_request.now, p_request.expired_before)
    );
BEGIN
    WITH rival AS MATERIALIZED (
        SELECT weight, running, is_left_out, count(*) AS tenants
        FROM (
            SELECT weight, running, bool_or(in_set = 0) AS is_left_out
            FROM tenantfair_contenders(c_open, p_lendable, p_request, p_policy) AS other
            WHERE NOT c_is_rate OR NOT EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.ring_position > 0 AND nudge.ring_position = other.ring_position AND nudge.queue_name IN (p_queue, '')
                OFFSET 0
            )
            GROUP BY ring_position, weight, running
        ) AS tenant
        GROUP BY weight, running, is_left_out
    ),
    borrower AS (
        SELECT own.ring_position, p_lendable <= (
            -- The threads that would raise each rival to this borrower's load per weight, and at least to its own weight.
            -- A rival with nothing running in its set wins a tie. It may be the borrower itself.
            SELECT coalesce(sum(rival.tenants * greatest(
                0, (load.runs * rival.weight + own.weight - (NOT rival.is_left_out)::integer) / own.weight - rival.running,
                rival.weight - rival.running
            )), 0)
            FROM rival
        ) AS is_passed
        FROM tenantfair_contenders(ARRAY[p_queue], 0, p_request, p_policy) AS own
        CROSS JOIN LATERAL (SELECT own.running - least(own.in_unlimited, CASE WHEN NOT c_is_rate THEN 1 END)) AS load (runs)
        WHERE own.running >= own.weight
    )
    SELECT array_agg(ring_position) FILTER (WHERE is_passed), bool_or(NOT is_passed) IS TRUE, EXISTS (TABLE rival)
    INTO passed, has_taker, has_rivals
    FROM borrower;
END
$tenantfair_scarce_borrowers$;

CREATE OR REPLACE FUNCTION tenantfair_tenant_candidates(
    p_tenant tenantfair_partition, p_partition tid, p_policy tenantfair_policy, p_request tenantfair_request,
    p_share integer, p_queued integer
)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_tenant_candidates$
DECLARE
    c_oldest CONSTANT integer := 64;
BEGIN
    RETURN QUERY
    WITH queued AS (
        -- One run more is read, so that a tenant with nothing left is parked at once and not at its next visit.
        SELECT head.id, head.version, 'queued_ready' AS work_class, head.eligible_at, head.is_poison, cardinality(queue.heads) AS room
        FROM tenantfair_admissible_head(p_tenant, p_policy, p_request, p_queued + 1, '-infinity') AS queue
        CROSS JOIN unnest(queue.heads[:p_queued]) AS head
    ),
    admitted AS NOT MATERIALIZED (
        SELECT * FROM tenantfair_restartable(p_tenant.scope_key, p_request.now, p_request.expired_before) AS run
        WHERE NOT p_tenant.paused AND NOT p_policy.paused_queues ? run.queue_name
            AND coalesce(run.queue_name = ANY (p_request.queues), NOT p_policy.queue_limits ? run.queue_name)
    ),
    candidate AS (
        SELECT
            run.id, run.version, run.work_class, run.eligible_at,
            run.claim_attempts >= p_request.max_attempts AS is_poison,
            NULL::integer AS room,
            row_number() OVER (ORDER BY run.eligible_at, run.id) AS place
        FROM (
            (SELECT * FROM admitted WHERE work_class = 'admitted_ready' ORDER BY eligible_at, id LIMIT p_share + c_oldest)
            UNION ALL
            (SELECT * FROM admitted WHERE work_class = 'expired' ORDER BY eligible_at, id LIMIT p_share + c_oldest)
        ) AS run
        UNION ALL
        SELECT id, version, work_class, eligible_at, is_poison, room, row_number() OVER () FROM queued
    )
    SELECT id, version, p_partition, work_class, eligible_at, is_poison, room
    FROM candidate
    ORDER BY
        p_request.demand > 1
            AND 1 = row_number() OVER (PARTITION BY work_class = 'expired' ORDER BY work_class = 'queued_ready', place)
            DESC,
        work_class = 'queued_ready',
        p_request.demand = 1 AND (work_class = 'expired') = (p_request.preference = 'expired') DESC NULLS LAST,
        is_poison AND work_class <> 'queued_ready' DESC,
        place
    LIMIT p_share + 8;
END
$tenantfair_tenant_candidates$;

CREATE OR REPLACE FUNCTION tenantfair_turn_set(p_queue text, p_queues text[], p_policy tenantfair_policy)
    RETURNS text[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_turn_set$
DECLARE
    c_own CONSTANT text[] := tenantfair_queue_set(p_queue, p_queues, p_policy.queue_limits);
BEGIN
    RETURN CASE
        WHEN p_policy.share <> 'slots' OR c_own IS NULL OR c_own = '{}' OR NOT p_policy.queue_limits ?| p_queues THEN c_own
        WHEN p_queues IS NULL THEN ''::text || c_own
        ELSE c_own || ARRAY (SELECT tenantfair_only_counted(name) FROM unnest(p_queues) AS name)
    END;
END
$tenantfair_turn_set$;

CREATE OR REPLACE FUNCTION tenantfair_untidy_positions()
    RETURNS bigint[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_untidy_positions$
BEGIN
    RETURN ARRAY (
        SELECT ring.ring_position
        -- Both have a nudge for all queues (tenantfair_nudge_turn), which is what an empty set of queues sees.
        FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') AS ring
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(era) = 0 AND ring_position = ring.ring_position
                LIMIT tenantfair_untidy_nudges()
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE cardinality(named.scopes) = tenantfair_untidy_nudges() OR EXISTS (
            SELECT FROM (
                SELECT named.scopes[1]
                UNION ALL
                -- Without a group they all name one tenant, and nothing needs sorting.
                SELECT * FROM (SELECT DISTINCT unnest(named.scopes) OFFSET 0) AS member WHERE named.scopes[1] <> ANY (named.scopes)
                OFFSET 0
            ) AS tenant (scope_key)
            WHERE ring.ring_position <> (SELECT turn.ring_position FROM tenantfair_turn_of(tenant.scope_key) AS turn)
        )
    );
END
$tenantfair_untidy_positions$;
