-- Claims up to p_demand runs: the only way to admission.
--
-- Returns one `outcome` row per leased or poisoned run, one `call` row per call that reached the ring, with
-- p_trace one `inspection` row per visit, and instead of all these one `error` row when the call is refused.
--
-- Lock order: the FIFO door, the policy row (held to the end of the transaction: one claim at a time in a
-- domain), partitions, runs. Partitions and runs are only ever taken SKIP LOCKED. FOR NO KEY UPDATE, because
-- a host's own foreign keys to a run take key-share locks. Schedule rows are read, never locked.
--
-- A call works in plans. A plan looks at the ring ahead of the cursor, up to the end of the lap, in a fresh
-- snapshot, and in another one for each further stretch that it needs; picks the positions that can be granted
-- something and the quantum of each; then serves them all in a few set-based statements, whose outcomes, epochs,
-- cursor and trace are those of visits made one by one. Positions with expired or poisoned candidates are decided
-- one by one, since their order depends on what the call has served before. The first plan of a call is guessed
-- where the last call met work everywhere (decision 0019).
--
-- Each expression that a call comes to is compiled again in its transaction, a variable's default too. So what a guessed
-- plan does not need starts as null, and is set where it is used (decision 0020).
--
-- Never: admits above a cap, bypasses a queue's head, takes a second page within a visit, re-reads p_now.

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
    -- Every lookup is an ordered index probe; these make another plan impossible, whatever the statistics say.
    -- So do the LATERAL lookups by key with a LIMIT 1, and the keys given twice (once as an array) to an UPDATE:
    -- joined plainly, a plan made while a table had one row would read all of it for good.
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_claim$
#variable_conflict use_column
DECLARE
    c_quantum CONSTANT integer := 8;
    c_page    CONSTANT integer := 16;
    c_grants  CONSTANT integer := 32;

    v_call_token     CONSTANT uuid := gen_random_uuid();
    -- Claim tokens are told apart by their end: asking the system for random bytes takes as long as to write the row.
    v_tokens         CONSTANT text := left(v_call_token::text, -4);
    v_worker         CONSTANT text := current_setting('application_name');
    v_workers        CONSTANT jsonb := jsonb_build_array(v_worker);
    v_caller_timeout CONSTANT text := current_setting('lock_timeout');
    v_patience       interval;
    v_give_up_at     timestamptz;
    v_setting        text;
    v_door           bigint;
    v_policy         record;
    v_phase          text;
    v_error          text;

    -- what is left of the call's budgets, and what it did so far
    v_demand      integer := least(p_demand, c_quantum * c_grants);
    v_visits      integer;
    v_grants      integer := c_grants;
    v_inspections integer := 0;
    v_outcomes    integer := 0;
    v_cursor      bigint;
    v_laps        bigint;
    v_from        bigint;
    v_ready_served   boolean;
    v_expired_served boolean;
    -- of the fruitless visits: how many the probe found at their caps, and the dispositions of those that were planned
    v_capped integer;
    v_failed text[];
    v_reason text;

    -- the ring ahead as it was seen, and of it the positions that can be granted something
    v_snapshot   text;
    v_skims      boolean;
    v_want       integer;
    v_chunk      integer;
    v_position   bigint[];
    v_seen_scope text[];
    v_found      integer[];
    v_before     record;
    v_seen       integer;
    v_seen_to    bigint;
    -- their places among those seen; null where these are all planned
    v_ordinal    integer[];
    v_can        integer[];
    v_scope      text[];
    v_careful    boolean[];
    v_has_queue  boolean[];
    v_plain      boolean;

    -- the plan: one element per planned visit
    v_guessed     boolean;
    v_planned     integer;
    v_walked      integer;
    v_left        integer;
    v_alone       boolean;
    v_repeat      integer;
    v_quantum     integer[];
    v_cap         integer[];
    v_admitted    integer[];
    v_whole       boolean;
    v_granted     integer[];
    v_partitions  tid[];
    v_promoted    integer[];
    v_disposition text[];

    -- admitted counts known since earlier in this call, by scope
    v_known_scope    text[];
    v_known_admitted integer[];

    -- rows frozen, locked and kept on the way
    v_simple record;
    v_page   record;
    v_kept   record;
    v_tried  integer[];
    v_heads  bigint[];
    v_mine   bigint[];
    v_slots  integer;
    v_rank   integer;

    -- the outcomes of the plan; class and poison only the long way
    v_out_visit    integer[];
    v_out_row      tid[];
    v_out_class    text[];
    v_out_poison   boolean[];
    v_out_eligible timestamptz[];

    v_place integer;
    v_first integer;
    v_count integer;
BEGIN
    IF p_now IS NULL OR NOT isfinite(p_now)
        OR p_expired_before IS NULL OR p_expired_before > p_now
        OR p_demand IS NULL OR p_demand <= 0
        OR p_max_attempts IS NULL OR p_max_attempts <= 0
        OR p_trace IS NULL
        OR p_preference NOT IN ('ready', 'expired')
    THEN
        RAISE EXCEPTION 'tenantfair_claim needs a finite now, a cutoff not after it, positive demand and attempts, '
            'a preference of ready, expired or null, and a trace flag'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;

    IF current_setting('transaction_read_only')::boolean THEN
        v_phase := 'transaction_mode';
        v_error := 'read_only_transaction';
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
        v_phase := 'transaction_mode';
        v_error := 'unsupported_isolation';
    ELSE
        -- Inside somebody's transaction its own enqueues and finishes must be on the ring first.
        IF pg_current_xact_id_if_assigned() IS NOT NULL THEN
            PERFORM tenantfair_fold();
        END IF;

        IF v_caller_timeout = '0' OR v_caller_timeout::interval > interval '250 milliseconds' THEN
            v_setting := set_config('lock_timeout', '250ms', true);
        END IF;

        -- The door makes waiting claims queue in order; waiters on an updated row overtake each other. The waits
        -- stand in blocks of their own, because a row locked inside one would cost a multixact at every claim.
        v_door := 8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint;
        IF NOT pg_try_advisory_xact_lock(v_door) THEN
            v_patience := current_setting('lock_timeout');
            v_give_up_at := clock_timestamp() + v_patience;
            BEGIN
                PERFORM pg_advisory_xact_lock(v_door);
            EXCEPTION
                WHEN lock_not_available THEN
                    v_phase := 'policy_cursor';
                    v_error := 'lock_contention';
            END;
        END IF;
        IF v_error IS NULL THEN
            -- From the end, where the newest version is: under somebody's old snapshot the others pile up before it.
            SELECT policy.ctid AS row, admission_mode, max_active, scan_budget, scan_ring_position, scan_laps, scan_fruitless, initialized_at
            INTO v_policy FROM tenantfair_policy AS policy
            WHERE policy.id >= 1 ORDER BY policy.id DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
            IF NOT FOUND THEN
                v_patience := current_setting('lock_timeout');
                BEGIN
                    IF v_give_up_at IS NOT NULL THEN
                        v_setting := set_config(
                            'lock_timeout',
                            greatest(1, extract(milliseconds FROM v_give_up_at - clock_timestamp())::integer) || 'ms',
                            true
                        );
                    END IF;
                    SELECT policy.ctid AS row, admission_mode, max_active, scan_budget, scan_ring_position, scan_laps, scan_fruitless, initialized_at
                    INTO v_policy FROM tenantfair_policy AS policy
                    WHERE policy.id >= 1 ORDER BY policy.id DESC LIMIT 1 FOR NO KEY UPDATE;
                    v_setting := set_config('lock_timeout', extract(milliseconds FROM v_patience)::integer || 'ms', true);
                EXCEPTION
                    WHEN lock_not_available THEN
                        v_phase := 'policy_cursor';
                        v_error := 'lock_contention';
                END;
            END IF;
            IF v_error IS NULL
                AND (v_policy.admission_mode = 'tenant_fair' AND v_policy.max_active IS NOT NULL) IS NOT TRUE
            THEN
                v_phase := 'policy_readiness';
                v_error := CASE
                    WHEN v_policy.row IS NULL OR v_policy.admission_mode = 'tenant_fair' THEN 'malformed_policy'
                    WHEN v_policy.initialized_at IS NULL THEN 'not_initialized'
                    ELSE 'inactive_engine'
                END;
            END IF;
        END IF;
    END IF;

    call_token := v_call_token;
    demand := p_demand;
    IF v_error IS NOT NULL THEN
        v_setting := set_config('lock_timeout', v_caller_timeout, true);
        row_kind := 'error';
        error_reason := v_error;
        disposition := v_phase;
        outcome_count := 0;
        epoch_delta := 0;
        transaction_id := pg_current_xact_id_if_assigned()::text::bigint;
        RETURN NEXT;
        RETURN;
    END IF;

    transaction_id := pg_current_xact_id()::text::bigint;
    v_visits := v_policy.scan_budget;
    v_cursor := v_policy.scan_ring_position;
    v_laps := v_policy.scan_laps;
    v_from := v_cursor;

    <<plans>>
    LOOP
        ------------------------------------------------------------------------------------------------
        -- Guess: under a backlog each of the next positions has its even share at the head of its queue. If so, that
        -- is the plan that the probe would come to, and its heads. Not tried when the last call passed any in vain.
        ------------------------------------------------------------------------------------------------
        v_snapshot := pg_current_snapshot();
        IF v_inspections = 0 AND v_policy.scan_fruitless = 0 THEN
            v_chunk := least(v_demand, v_grants, v_visits);
            LOOP
                SELECT array_agg(ahead.ring_position), array_agg(ahead.scope_key)
                INTO v_position, v_scope
                FROM (
                    SELECT ring.ring_position, ring.scope_key
                    FROM tenantfair_schedule AS ring
                    WHERE ring.in_ring AND ring.ring_position > v_from
                    ORDER BY ring.ring_position
                    LIMIT v_chunk
                ) AS ahead;
                EXIT WHEN v_scope IS NOT NULL OR v_from = 0;
                v_from := 0;
            END LOOP;
            v_planned := cardinality(v_scope);
            -- More than a quantum each takes several laps, and only those of a ring of one are served together.
            v_alone := v_demand > c_quantum * v_planned;
            IF NOT v_alone OR v_planned = 1 AND v_from = 0 AND v_demand <= c_quantum * v_visits THEN
                v_quantum := array_fill(v_demand / v_planned, ARRAY[v_planned]);
                FOR v_visit IN 1..v_demand % v_planned LOOP
                    v_quantum[v_visit] := v_quantum[v_visit] + 1;
                END LOOP;
                SELECT array_agg(head.visit), array_agg(head.id), array_agg(head.version), array_agg(head.wake_at)
                INTO v_out_visit, v_heads, v_out_row, v_out_eligible
                FROM tenantfair_heads(
                    v_scope, v_quantum, v_policy.max_active, p_now, p_expired_before, p_max_attempts, false
                ) AS head;
                v_guessed := cardinality(array_remove(v_out_row, NULL)) = v_demand;
            END IF;
        END IF;

        IF v_guessed THEN
            v_walked := v_planned;
            v_laps := v_laps + (v_from < v_cursor)::integer;
        ELSE
            ------------------------------------------------------------------------------------------------
            -- Probe: look further ahead until the plan can use no more positions, the lap ends or the visits do.
            ------------------------------------------------------------------------------------------------
            v_want := least(v_demand, v_grants);
            -- As many as are wanted, and more where the last call passed some in vain: then one look may do for two.
            v_chunk := least(v_want + least(v_policy.scan_fruitless, c_grants), v_visits);
            v_seen := 0;
            v_seen_to := v_from;
            -- After a call that was all in vain, most likely this one is too, and that is told sooner.
            v_skims := v_inspections = 0 AND v_policy.scan_fruitless >= v_visits;
            LOOP
                IF v_skims THEN
                    v_position := NULL;
                    -- Behind a stretch in which nothing was due, most likely comes another.
                    IF 0 = ALL (v_found) THEN
                        SELECT * INTO v_position, v_seen_scope, v_found
                        FROM tenantfair_dormant(v_seen_to, v_chunk - v_seen, p_now, p_expired_before);
                    END IF;
                    IF v_position IS NULL THEN
                        SELECT * INTO v_position, v_seen_scope, v_found
                        FROM tenantfair_skim(v_seen_to, v_chunk - v_seen, v_policy.max_active, p_now, p_expired_before);
                    END IF;
                    v_skims := FOUND;
                END IF;
                IF NOT v_skims THEN
                    SELECT * INTO v_position, v_seen_scope, v_found
                    FROM tenantfair_probe(
                        v_seen_to, v_seen = 0, v_chunk - v_seen, v_demand, c_quantum, c_page,
                        v_policy.max_active, p_now, p_expired_before, p_max_attempts
                    );
                END IF;
                IF v_seen > 0 THEN
                    -- Looked further: behind what was seen before.
                    v_position := v_before.position || v_position;
                    v_seen_scope := v_before.scope || v_seen_scope;
                    v_found := v_before.found || v_found;
                END IF;
                EXIT plans WHEN v_position IS NULL;
                v_seen := cardinality(v_position);

                v_plain := c_quantum >= ALL (v_found);
                IF 0 >= ALL (v_found) THEN
                    v_planned := 0;
                ELSIF v_plain AND v_seen <= v_want AND 0 < ALL (v_found) THEN
                    v_planned := v_seen;
                    v_ordinal := NULL;
                    v_can := v_found;
                    v_scope := v_seen_scope;
                    v_careful := array_fill(false, ARRAY[v_planned]);
                    v_has_queue := array_fill(true, ARRAY[v_planned]);
                ELSE
                    v_planned := 0;
                    v_ordinal := '{}';
                    v_can := '{}';
                    v_scope := '{}';
                    v_careful := '{}';
                    v_has_queue := '{}';
                    DECLARE
                        -- The parts of what tenantfair_probe finds.
                        c_mixed   CONSTANT integer := 16;
                        c_careful CONSTANT integer := 32;
                        c_queue   CONSTANT integer := 64;
                        v_code    integer;
                        v_queued  boolean;
                    BEGIN
                        FOR v_place IN 1..v_seen LOOP
                            v_code := v_found[v_place];
                            CONTINUE WHEN v_code <= 0;
                            v_count := v_code % c_mixed;
                            v_queued := v_code < c_mixed OR v_code >= c_queue;
                            IF v_code & c_careful > 0 THEN
                                SELECT * INTO v_count
                                FROM tenantfair_grantable(
                                    v_seen_scope[v_place], least(c_quantum, v_demand), c_page,
                                    v_policy.max_active, p_now, p_expired_before, p_max_attempts
                                );
                            END IF;
                            IF v_count = 0 THEN
                                v_found[v_place] := -v_queued::integer;
                                CONTINUE;
                            END IF;
                            v_planned := v_planned + 1;
                            v_ordinal[v_planned] := v_place;
                            v_can[v_planned] := least(v_count, c_quantum);
                            v_scope[v_planned] := v_seen_scope[v_place];
                            v_careful[v_planned] := v_code & c_careful > 0;
                            v_has_queue[v_planned] := v_queued;
                            EXIT WHEN v_planned = v_want;
                        END LOOP;
                    END;
                END IF;

                EXIT WHEN v_planned = v_want OR v_seen < v_chunk OR v_chunk = v_visits;
                v_chunk := least(v_chunk * 32, v_visits);
                IF v_from = 0 OR v_position[1] <= v_from THEN
                    -- From the start again: of a lap that one snapshot shows whole, the next laps are known too.
                    v_seen := 0;
                ELSE
                    v_seen_to := v_position[v_seen];
                    SELECT v_position AS position, v_seen_scope AS scope, v_found AS found INTO v_before;
                END IF;
            END LOOP;

            -- This look has found the lap at its end, or an earlier one has.
            IF v_position[1] <= v_cursor OR v_from < v_cursor THEN
                v_laps := v_laps + 1;
                v_from := 0;
            END IF;

            ------------------------------------------------------------------------------------------------
            -- Nothing admissible ahead: the walk runs on through the lap, touching neither partitions nor runs.
            ------------------------------------------------------------------------------------------------
            IF v_planned = 0 THEN
                -- A whole lap seen at once and nothing in it: every further lap of this call is the same.
                v_walked := CASE WHEN v_from = 0 AND v_seen < v_chunk THEN v_visits ELSE v_seen END;
                IF p_trace THEN
                    outcome_count := 0;
                    epoch_delta := 0;
                    FOR v_visit IN 1..v_walked LOOP
                        v_place := (v_visit - 1) % v_seen + 1;
                        row_kind := 'inspection';
                        visit_ordinal := v_inspections + v_visit;
                        cursor_before := v_cursor;
                        cursor_after := v_position[v_place];
                        ring_position := v_position[v_place];
                        scope_key := v_seen_scope[v_place];
                        disposition := CASE WHEN v_found[v_place] < 0 THEN 'cap_debt_denial' ELSE 'empty_page' END;
                        v_cursor := cursor_after;
                        RETURN NEXT;
                    END LOOP;
                END IF;
                v_place := (v_walked - 1) % v_seen + 1;
                v_count := cardinality(array_positions(v_found[:v_place], -1));
                IF v_walked > v_seen THEN
                    v_count := v_count + cardinality(array_positions(v_found, -1)) * ((v_walked - 1) / v_seen);
                    v_laps := v_laps + (v_walked - 1) / v_seen;
                END IF;
                v_capped := coalesce(v_capped, 0) + v_count;
                v_cursor := v_position[v_place];
                v_inspections := v_inspections + v_walked;
                v_visits := v_visits - v_walked;
                EXIT WHEN v_visits <= 0;
                v_from := v_cursor;
                IF v_seen < v_chunk THEN
                    v_from := 0;
                END IF;
                CONTINUE;
            END IF;

            ------------------------------------------------------------------------------------------------
            -- Plan: the first admissible positions, each with its share of what is still wanted.
            ------------------------------------------------------------------------------------------------
            v_left := v_demand;
            IF v_planned = v_demand THEN
                v_quantum := array_fill(1, ARRAY[v_planned]);
                v_left := 0;
            ELSE
                v_quantum := '{}';
                FOR v_visit IN 1..v_planned LOOP
                    v_quantum[v_visit] := least(v_can[v_visit], (v_left + v_planned - v_visit) / (v_planned - v_visit + 1));
                    v_left := v_left - v_quantum[v_visit];
                END LOOP;
            END IF;

            -- In a ring of one, seen whole, the next laps go to the same position: they are served with the first one,
            -- as long as nothing is missed. What is missed ends that, and the first lap is made by itself. Only of queued
            -- work: among admitted runs poison comes first in each lap's page, and the probe has seen one page.
            v_alone := v_plain AND v_left > 0 AND v_from = 0 AND v_seen = 1 AND v_chunk > 1 AND v_can[1] = c_quantum;
            IF v_alone THEN
                v_quantum[1] := least(v_demand, c_quantum * least(v_grants, v_visits));
            END IF;

            v_heads := NULL;
            IF v_plain AND (v_left = 0 OR v_planned = 1) THEN
                SELECT array_agg(head.visit), array_agg(head.id), array_agg(head.version), array_agg(head.wake_at)
                INTO v_out_visit, v_heads, v_out_row, v_out_eligible
                FROM tenantfair_heads(
                    v_scope, v_quantum, v_policy.max_active, p_now, p_expired_before, p_max_attempts, true
                ) AS head;
            END IF;
            v_walked := coalesce(v_ordinal[v_planned], v_planned);
            IF v_walked > v_planned THEN
                -- Between the planned positions lie those that nothing can be granted to.
                v_capped := coalesce(v_capped, 0) + cardinality(array_positions(v_found[:v_walked], -1));
            END IF;
        END IF;
        v_repeat := 1;

        ------------------------------------------------------------------------------------------------
        -- Heads: where there is queued work alone and enough of it, or work of one scope, lock all partitions and the heads
        -- of all queues; then, in a fresh snapshot, see that they are the heads still and fit below the caps. All of it
        -- stands, or these heads are all that the visits, made the long way below, have to choose from.
        ------------------------------------------------------------------------------------------------
        v_tried := NULL;
        IF v_heads IS NOT NULL AND v_known_scope IS NULL THEN
            v_partitions := ARRAY (
                SELECT part.ctid
                FROM tenantfair_partition AS part
                WHERE part.scope_key = ANY (v_scope)
                -- From the end, as the policy row: a scope that is served alone has a version for each grant (decision 0026).
                ORDER BY part.scope_key DESC
                LIMIT v_planned
                FOR NO KEY UPDATE SKIP LOCKED
            );
            IF cardinality(v_partitions) = v_planned THEN
                v_tried := v_out_visit;
                PERFORM FROM tenantfair_run AS head WHERE head.ctid = ANY (v_out_row) FOR NO KEY UPDATE SKIP LOCKED;
                GET DIAGNOSTICS v_count := ROW_COUNT;
                IF v_count = cardinality(v_heads) THEN
                    -- Where nobody has committed anything since before the first look, another would show the same.
                    -- But the probe has counted for one lap only.
                    IF pg_current_snapshot()::text = v_snapshot AND (v_guessed OR NOT v_alone) THEN
                        v_whole := true;
                    ELSIF v_guessed OR v_alone OR v_count = v_demand - v_left THEN
                        SELECT array_agg(head.version) = v_out_row
                        INTO v_whole
                        FROM tenantfair_heads(
                            v_scope, v_quantum, v_policy.max_active, p_now, p_expired_before, p_max_attempts, false
                        ) AS head;
                    END IF;
                END IF;
            END IF;
        END IF;

        IF v_whole THEN
            IF v_alone THEN
                v_quantum[1] := v_count;
                v_repeat := (v_count + c_quantum - 1) / c_quantum;
            END IF;
            v_grants := v_grants - v_planned * v_repeat;
        ELSE
            IF v_guessed THEN
                -- What the probe would have told besides: poison in sight behind the heads makes a visit a careful one.
                v_has_queue := array_fill(true, ARRAY[v_planned]);
                SELECT array_agg(
                    p_max_attempts <= ANY (
                        SELECT run.claim_attempts
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = visit.scope_key
                            AND run.wake_at <= p_now
                            AND run.tenant_admitted_at IS NULL
                        ORDER BY run.wake_at, run.id
                        LIMIT greatest(least(v_demand, c_quantum) - visit.quantum, 0) OFFSET visit.quantum
                    )
                )
                INTO v_careful
                FROM unnest(v_scope, v_quantum) AS visit (scope_key, quantum);
            END IF;

            ------------------------------------------------------------------------------------------------
            -- Partitions: locked in a statement of their own, so that the counts that follow see what is committed.
            ------------------------------------------------------------------------------------------------
            SELECT array_agg(locked.version), array_agg(locked.cap)
            INTO v_partitions, v_cap
            FROM unnest(v_scope) AS visit (scope_key)
            LEFT JOIN LATERAL (
                SELECT part.ctid AS version, coalesce(part.max_active, v_policy.max_active) AS cap
                FROM tenantfair_partition AS part
                WHERE part.scope_key = visit.scope_key
                FOR NO KEY UPDATE SKIP LOCKED
            ) AS locked ON true;
            v_admitted := NULL;
            IF v_known_scope IS NOT NULL THEN
                FOR v_visit IN 1..v_planned LOOP
                    v_admitted[v_visit] := v_known_admitted[array_position(v_known_scope, v_scope[v_visit])];
                END LOOP;
            END IF;

            LOOP
                ------------------------------------------------------------------------------------------------
                -- Simple visits, all at once: count, freeze a page of candidates, lock as many of it as the quantum asks.
                ------------------------------------------------------------------------------------------------
                SELECT
                    array_agg(visit.ordinal::integer) AS visit,
                    array_agg(admitted.n) AS admitted,
                    array_agg(locked.id) AS id,
                    array_agg(locked.queued) AS queued
                INTO v_simple
                FROM unnest(v_scope, v_careful, v_has_queue, v_quantum, v_cap, v_admitted)
                    WITH ORDINALITY AS visit (scope_key, careful, has_queue, quantum, cap, admitted, ordinal)
                CROSS JOIN LATERAL (
                    SELECT
                        CASE
                            WHEN visit.admitted IS NOT NULL THEN visit.admitted
                            WHEN visit.cap = 2147483647 OR NOT visit.has_queue THEN NULL
                            ELSE
                                (
                                    SELECT count(*)
                                    FROM (
                                        SELECT
                                        FROM tenantfair_run AS run
                                        WHERE run.scope_key = visit.scope_key
                                            AND run.claim_token IS NOT NULL
                                            AND run.tenant_admitted_at IS NOT NULL
                                        LIMIT visit.cap
                                    ) AS admitted_claimed
                                )
                                + (
                                    SELECT count(*)
                                    FROM (
                                        SELECT
                                        FROM tenantfair_run AS run
                                        WHERE run.scope_key = visit.scope_key
                                            AND run.wake_at IS NOT NULL
                                            AND run.tenant_admitted_at IS NOT NULL
                                        LIMIT visit.cap
                                    ) AS admitted_ready
                                )
                        END::integer AS n
                    OFFSET 0
                ) AS admitted
                LEFT JOIN LATERAL (
                    SELECT run.id, page.queued
                    FROM (
                        SELECT candidate.id, candidate.wake_at, candidate.queued
                        FROM (
                            (
                                SELECT run.id, run.wake_at, false AS queued
                                FROM tenantfair_run AS run
                                WHERE run.scope_key = visit.scope_key
                                    AND run.wake_at <= p_now
                                    AND run.tenant_admitted_at IS NOT NULL
                                ORDER BY run.wake_at, run.id
                                LIMIT CASE WHEN v_tried IS NULL THEN greatest(c_page, visit.quantum) ELSE 0 END
                            )
                            UNION ALL
                            (
                                SELECT run.id, run.wake_at, true
                                FROM tenantfair_run AS run
                                WHERE run.scope_key = visit.scope_key
                                    AND run.wake_at <= p_now
                                    AND run.tenant_admitted_at IS NULL
                                ORDER BY run.wake_at, run.id
                                -- A FIFO prefix can use no more than this, so no more is frozen.
                                LIMIT CASE
                                    WHEN visit.has_queue AND v_tried IS NULL
                                    THEN least(visit.quantum, greatest(visit.cap - coalesce(admitted.n, 0), 0))
                                    ELSE 0
                                END
                            )
                            UNION ALL
                            (
                                SELECT run.id, run.wake_at, true
                                FROM unnest(v_tried, v_heads) WITH ORDINALITY AS tried (visit, id, place)
                                CROSS JOIN LATERAL (
                                    SELECT found.id, found.wake_at
                                    FROM tenantfair_run AS found
                                    WHERE found.id = tried.id
                                    LIMIT 1
                                ) AS run
                                WHERE tried.visit = visit.ordinal
                                ORDER BY tried.place
                                LIMIT least(visit.quantum, greatest(visit.cap - coalesce(admitted.n, 0), 0))
                            )
                        ) AS candidate
                        ORDER BY candidate.queued, candidate.wake_at, candidate.id
                        LIMIT greatest(c_page, visit.quantum)
                    ) AS page
                    CROSS JOIN LATERAL (
                        SELECT found.id
                        FROM tenantfair_run AS found
                        WHERE found.id = page.id
                        LIMIT 1
                        FOR NO KEY UPDATE SKIP LOCKED
                    ) AS run
                    LIMIT visit.quantum
                ) AS locked ON true
                WHERE visit.cap IS NOT NULL AND NOT visit.careful;

                ------------------------------------------------------------------------------------------------
                -- Recheck in a fresh snapshot: admitted rows one by one, the queue as an unbroken run of locked heads.
                ------------------------------------------------------------------------------------------------
                v_granted := array_fill(0, ARRAY[v_planned]);
                v_promoted := v_granted;
                v_out_visit := '{}';
                v_out_row := '{}';
                v_out_class := '{}';
                v_out_poison := '{}';
                v_out_eligible := '{}';

                SELECT
                    array_agg(kept.visit) AS visit,
                    array_agg(kept.id) AS id,
                    array_agg(kept.row) AS row,
                    array_agg(kept.queued) AS queued,
                    array_agg(kept.wake_at) AS eligible,
                    array_agg(kept.fit) AS fit
                INTO v_kept
                FROM (
                    SELECT frozen.visit, run.id, run.ctid AS row, false AS queued, run.wake_at, true AS fit
                    FROM unnest(v_simple.visit, v_simple.id, v_simple.queued) AS frozen (visit, id, queued)
                    CROSS JOIN LATERAL (SELECT *, ctid FROM tenantfair_run AS found WHERE found.id = frozen.id LIMIT 1) AS run
                    WHERE NOT frozen.queued
                        AND run.scope_key = v_scope[frozen.visit]
                        AND run.wake_at <= p_now
                        AND run.tenant_admitted_at IS NOT NULL
                        AND run.claim_attempts < p_max_attempts
                    UNION ALL
                    SELECT
                        queue.visit,
                        head.id,
                        head.ctid,
                        true,
                        head.wake_at,
                        head.claim_attempts < p_max_attempts AND head.id = ANY (v_simple.id)
                    FROM (
                        SELECT frozen.visit, count(*) AS n
                        FROM unnest(v_simple.visit, v_simple.queued) AS frozen (visit, queued)
                        WHERE frozen.queued
                        GROUP BY frozen.visit
                    ) AS queue
                    CROSS JOIN LATERAL (
                        SELECT run.id, run.ctid, run.wake_at, run.claim_attempts
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = v_scope[queue.visit]
                            AND run.wake_at <= p_now
                            AND run.tenant_admitted_at IS NULL
                        ORDER BY run.wake_at, run.id
                        LIMIT queue.n
                    ) AS head
                    ORDER BY 1, 4, 5, 2
                ) AS kept;

                v_first := 0;
                FOR v_place IN 1..coalesce(cardinality(v_kept.id), 0) LOOP
                    -- Null is no: the locked ids hold a null for every visit that locked nothing.
                    IF v_kept.fit[v_place] IS NOT TRUE THEN
                        -- The rest of this visit's queue stands behind a head that is not ours.
                        v_first := v_kept.visit[v_place];
                    END IF;
                    CONTINUE WHEN v_kept.visit[v_place] = v_first;
                    v_count := v_kept.visit[v_place];
                    v_granted[v_count] := v_granted[v_count] + 1;
                    v_promoted[v_count] := v_promoted[v_count] + v_kept.queued[v_place]::integer;
                    v_out_visit := v_out_visit || v_count;
                    v_out_row := v_out_row || v_kept.row[v_place];
                    v_out_class := v_out_class || CASE WHEN v_kept.queued[v_place] THEN 'queued_ready' ELSE 'admitted_ready' END;
                    v_out_poison := v_out_poison || false;
                    v_out_eligible := v_out_eligible || v_kept.eligible[v_place];
                END LOOP;

                EXIT WHEN NOT v_alone OR v_granted[1] = v_quantum[1];
                v_alone := false;
                v_quantum[1] := c_quantum;
            END LOOP;
            IF v_alone THEN
                v_repeat := (v_granted[1] + c_quantum - 1) / c_quantum;
            END IF;

            v_disposition := array_fill(NULL::text, ARRAY[v_planned]);
            FOR v_visit IN 1..v_planned LOOP
                IF v_cap[v_visit] IS NULL THEN
                    v_disposition[v_visit] := 'partition_lock_skip';
                    v_failed := v_failed || v_disposition[v_visit];
                    CONTINUE;
                END IF;

                IF NOT v_careful[v_visit] THEN
                    v_first := array_position(v_simple.visit, v_visit);
                    v_slots := v_cap[v_visit] - v_simple.admitted[v_first] - v_promoted[v_visit];
                    IF v_granted[v_visit] > 0 THEN
                        v_disposition[v_visit] := 'grant';
                        v_ready_served := true;
                    ELSIF v_simple.id[v_first] IS NOT NULL THEN
                        -- Still due and still ours to lock: then an older or a locked head stands before it.
                        v_disposition[v_visit] := CASE
                            WHEN EXISTS (
                                SELECT
                                FROM unnest(v_simple.visit, v_simple.id, v_simple.queued) AS frozen (visit, id, queued)
                                CROSS JOIN LATERAL (
                                    SELECT * FROM tenantfair_run AS found WHERE found.id = frozen.id LIMIT 1
                                ) AS run
                                WHERE frozen.visit = v_visit
                                    AND frozen.queued
                                    AND run.wake_at <= p_now
                                    AND run.tenant_admitted_at IS NULL
                                    AND run.claim_attempts < p_max_attempts
                            ) THEN 'denied'
                            ELSE 'stale'
                        END;
                    ELSIF EXISTS (
                        SELECT
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = v_scope[v_visit]
                            AND run.wake_at <= p_now
                            AND run.tenant_admitted_at IS NOT NULL
                    ) THEN
                        v_disposition[v_visit] := 'lock_miss';
                    ELSIF EXISTS (
                        SELECT
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = v_scope[v_visit]
                            AND run.wake_at <= p_now
                            AND run.tenant_admitted_at IS NULL
                    ) THEN
                        v_disposition[v_visit] := CASE WHEN v_slots <= 0 THEN 'cap_debt_denial' ELSE 'lock_miss' END;
                    ELSE
                        v_disposition[v_visit] := 'empty_page';
                    END IF;
                ELSE
                    --------------------------------------------------------------------------------------------
                    -- A careful visit: both classes and poison, in the order the call's history asks for.
                    --------------------------------------------------------------------------------------------
                    -- Counted a page beyond the cap: poison may free a slot, but never one that debt still holds. What an
                    -- earlier visit counted up to its cap may be less than the truth, so it is counted again.
                    v_slots := v_cap[v_visit] - coalesce(
                        CASE WHEN v_admitted[v_visit] < v_cap[v_visit] THEN v_admitted[v_visit] END,
                        (
                            SELECT count(*)
                            FROM (
                                SELECT
                                FROM tenantfair_run AS run
                                WHERE run.scope_key = v_scope[v_visit]
                                    AND run.wake_at IS NOT NULL
                                    AND run.tenant_admitted_at IS NOT NULL
                                LIMIT v_cap[v_visit]::bigint + c_page
                            ) AS admitted_ready
                        )
                        + (
                            SELECT count(*)
                            FROM (
                                SELECT
                                FROM tenantfair_run AS run
                                WHERE run.scope_key = v_scope[v_visit]
                                    AND run.claim_token IS NOT NULL
                                    AND run.tenant_admitted_at IS NOT NULL
                                LIMIT v_cap[v_visit]::bigint + c_page
                            ) AS admitted_claimed
                        )
                    );

                    WITH ready AS (
                        SELECT run.id, run.wake_at, run.claim_attempts
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = v_scope[v_visit]
                            AND run.wake_at <= p_now
                            AND run.tenant_admitted_at IS NOT NULL
                        ORDER BY run.wake_at, run.id
                        LIMIT c_page
                    ),
                    queued AS (
                        SELECT run.id, run.wake_at, run.claim_attempts
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = v_scope[v_visit]
                            AND run.wake_at <= p_now
                            AND run.tenant_admitted_at IS NULL
                        ORDER BY run.wake_at, run.id
                        LIMIT c_page - (SELECT count(*) FROM ready)
                    ),
                    expired AS (
                        SELECT run.id, run.claimed_at, run.claim_attempts
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = v_scope[v_visit]
                            AND run.claim_token IS NOT NULL
                            AND run.claimed_at < p_expired_before
                            AND run.tenant_admitted_at IS NOT NULL
                        ORDER BY run.claimed_at, run.id
                        LIMIT c_page
                    ),
                    candidate AS (
                        SELECT
                            ready.id,
                            'admitted_ready' AS class,
                            ready.claim_attempts >= p_max_attempts AS poison,
                            ready.wake_at AS eligible,
                            0::bigint AS queue_place,
                            row_number() OVER (ORDER BY ready.wake_at, ready.id) = 1 AS head
                        FROM ready
                        UNION ALL
                        SELECT
                            queued.id,
                            'queued_ready',
                            queued.claim_attempts >= p_max_attempts,
                            queued.wake_at,
                            row_number() OVER queue,
                            row_number() OVER queue = 1 AND NOT EXISTS (SELECT FROM ready)
                        FROM queued
                        WINDOW queue AS (ORDER BY queued.wake_at, queued.id)
                        UNION ALL
                        SELECT
                            expired.id,
                            'expired',
                            expired.claim_attempts >= p_max_attempts,
                            expired.claimed_at,
                            0,
                            row_number() OVER (ORDER BY expired.claimed_at, expired.id) = 1
                        FROM expired
                    ),
                    ranked AS (
                        SELECT
                            candidate.*,
                            row_number() OVER (
                                ORDER BY
                                    -- the head of a class this call has not served, when it can be served at all
                                    p_demand > 1
                                        AND candidate.head
                                        AND CASE
                                            WHEN candidate.class = 'expired' THEN v_expired_served
                                            ELSE v_ready_served
                                        END IS NOT TRUE
                                        AND (
                                            candidate.class <> 'queued_ready'
                                            OR v_slots + coalesce(
                                                (
                                                    SELECT (other.poison AND v_expired_served IS NOT TRUE)::integer
                                                    FROM candidate AS other
                                                    WHERE other.head AND other.class = 'expired'
                                                ),
                                                0
                                            ) > 0
                                        ) DESC,
                                    candidate.class <> 'queued_ready' DESC,
                                    p_demand = 1 AND (candidate.class = 'expired') = (p_preference = 'expired') DESC NULLS LAST,
                                    candidate.queue_place,
                                    candidate.poison DESC,
                                    candidate.eligible,
                                    candidate.id
                            ) AS place
                        FROM candidate
                    )
                    SELECT
                        array_agg(ranked.id ORDER BY ranked.place) AS id,
                        array_agg(ranked.class ORDER BY ranked.place) AS class,
                        array_agg(ranked.poison ORDER BY ranked.place) AS poison
                    INTO v_page
                    FROM ranked
                    WHERE ranked.place <= c_page;

                    SELECT array_agg(locked.id)
                    INTO v_mine
                    FROM (
                        SELECT run.id
                        FROM unnest(v_page.id) AS frozen (id)
                        CROSS JOIN LATERAL (
                            SELECT found.id
                            FROM tenantfair_run AS found
                            WHERE found.id = frozen.id
                            LIMIT 1
                            FOR NO KEY UPDATE SKIP LOCKED
                        ) AS run
                    ) AS locked;

                    WITH queue AS MATERIALIZED (
                        SELECT array_agg(head.id ORDER BY head.wake_at, head.id) AS ids
                        FROM (
                            SELECT run.id, run.wake_at
                            FROM tenantfair_run AS run
                            WHERE run.scope_key = v_scope[v_visit]
                                AND run.wake_at <= p_now
                                AND run.tenant_admitted_at IS NULL
                            ORDER BY run.wake_at, run.id
                            LIMIT c_page
                        ) AS head
                    )
                    SELECT
                        coalesce(array_agg(frozen.id ORDER BY frozen.place), '{}') AS id,
                        array_agg(run.ctid ORDER BY frozen.place) AS row,
                        array_agg(frozen.class ORDER BY frozen.place) AS class,
                        array_agg(frozen.poison ORDER BY frozen.place) AS poison,
                        array_agg(coalesce(run.wake_at, run.claimed_at) ORDER BY frozen.place) AS eligible,
                        array_agg(
                            CASE
                                WHEN frozen.class = 'queued_ready'
                                THEN (SELECT array_position(queue.ids, frozen.id) FROM queue)
                            END
                            ORDER BY frozen.place
                        ) AS rank
                    INTO v_kept
                    FROM unnest(v_page.id, v_page.class, v_page.poison)
                        WITH ORDINALITY AS frozen (id, class, poison, place)
                    CROSS JOIN LATERAL (
                        SELECT *, ctid FROM tenantfair_run AS found WHERE found.id = frozen.id LIMIT 1
                    ) AS run
                    WHERE frozen.id = ANY (v_mine)
                        AND run.scope_key = v_scope[v_visit]
                        AND (run.claim_attempts >= p_max_attempts) = frozen.poison
                        AND CASE frozen.class
                            WHEN 'expired' THEN
                                run.claim_token IS NOT NULL
                                AND run.tenant_admitted_at IS NOT NULL
                                AND run.claimed_at < p_expired_before
                            ELSE
                                run.wake_at <= p_now
                                AND (run.tenant_admitted_at IS NULL) = (frozen.class = 'queued_ready')
                        END;

                    v_rank := 1;
                    v_count := cardinality(v_kept.id);
                    FOR v_step IN 1..2 * v_count LOOP
                        EXIT WHEN v_granted[v_visit] = v_quantum[v_visit];
                        v_place := (v_step - 1) % v_count + 1;
                        -- The queue once more: a head that found no slot may have one behind admitted poison.
                        CONTINUE WHEN v_step > v_count AND v_kept.class[v_place] <> 'queued_ready';
                        IF v_kept.class[v_place] = 'queued_ready' THEN
                            CONTINUE WHEN v_slots <= 0 OR v_kept.rank[v_place] IS DISTINCT FROM v_rank;
                            v_rank := v_rank + 1;
                            v_slots := v_slots - (NOT v_kept.poison[v_place])::integer;
                        ELSE
                            v_slots := v_slots + v_kept.poison[v_place]::integer;
                        END IF;
                        v_granted[v_visit] := v_granted[v_visit] + 1;
                        v_out_visit := v_out_visit || v_visit;
                        v_out_row := v_out_row || v_kept.row[v_place];
                        v_out_class := v_out_class || v_kept.class[v_place];
                        v_out_poison := v_out_poison || v_kept.poison[v_place];
                        v_out_eligible := v_out_eligible || v_kept.eligible[v_place];
                        IF v_kept.class[v_place] = 'expired' THEN
                            v_expired_served := true;
                        ELSE
                            v_ready_served := true;
                        END IF;
                    END LOOP;

                    v_disposition[v_visit] := CASE
                        WHEN v_granted[v_visit] > 0 THEN 'grant'
                        WHEN v_page.id IS NULL THEN 'empty_page'
                        WHEN v_mine IS NULL THEN 'lock_miss'
                        WHEN cardinality(v_kept.id) = 0 THEN 'stale'
                        WHEN v_slots <= 0 AND 'queued_ready' = ANY (v_page.class) THEN 'cap_debt_denial'
                        ELSE 'denied'
                    END;
                END IF;

                IF v_slots IS NOT NULL THEN
                    v_place := array_position(v_known_scope, v_scope[v_visit]);
                    IF v_place IS NULL THEN
                        v_known_scope := v_known_scope || v_scope[v_visit];
                        v_known_admitted := v_known_admitted || (v_cap[v_visit] - v_slots);
                    ELSE
                        v_known_admitted[v_place] := v_cap[v_visit] - v_slots;
                    END IF;
                END IF;

                IF v_granted[v_visit] > 0 THEN
                    v_grants := v_grants - v_repeat;
                ELSE
                    v_failed := v_failed || v_disposition[v_visit];
                END IF;
            END LOOP;
            v_partitions := ARRAY (
                SELECT visit.partition
                FROM unnest(v_partitions, v_granted) AS visit (partition, granted)
                WHERE visit.granted > 0
            );
            v_count := cardinality(v_out_row);
        END IF;

        ------------------------------------------------------------------------------------------------
        -- Write: one step of every granting scope's epoch, and one statement for all outcomes of the plan.
        ------------------------------------------------------------------------------------------------
        IF v_count > 0 THEN
            UPDATE tenantfair_partition AS part
            SET
                admission_epoch = part.admission_epoch + v_repeat,
                updated_at = p_now
            WHERE part.ctid = ANY (v_partitions);
        END IF;

        IF v_whole AND v_ordinal IS NULL AND v_repeat = 1 THEN
            -- The write below, for healthy heads of positions in a row: less to compile.
            RETURN QUERY
            UPDATE tenantfair_run AS run
            SET
                tenant_id = run.tenant_id,
                wake_at = NULL,
                claim_token = (v_tokens || (1000 + v_outcomes + place)::text)::uuid,
                claimed_at = p_now,
                claimed_by = v_worker,
                tenant_admitted_at = p_now,
                claim_attempts = run.claim_attempts + 1,
                started_at = coalesce(run.started_at, p_now),
                last_attempted_at = p_now,
                worker_ids = CASE
                    WHEN run.worker_ids = '[]' OR jsonb_typeof(run.worker_ids) <> 'array' THEN v_workers
                    ELSE run.worker_ids - (-32) || v_workers
                END
            FROM generate_series(1, v_count) AS place
            WHERE run.ctid = v_out_row[place]
            RETURNING
                'outcome',
                NULL::text,
                run.run_id,
                run.tenant_id,
                run.task_path,
                run.args,
                run.kwargs,
                run.state,
                run.pending_signals,
                run.checkpoint_seq,
                run.failures,
                run.retry_limit::integer,
                run.claim_abandons,
                run.queue_name,
                run.backend,
                run.enqueued_at,
                run.started_at,
                run.errors,
                run.worker_ids,
                run.claim_token,
                run.claimed_at,
                run.claim_attempts,
                run.poisoned_at,
                run.poison_reason,
                'queued_ready',
                v_out_eligible[place],
                v_call_token,
                transaction_id,
                p_demand,
                v_inspections + v_out_visit[place],
                place + 1 - array_position(v_out_visit, v_out_visit[place]),
                NULL::bigint,
                coalesce(v_position[v_out_visit[place] - 1], v_cursor),
                NULL::bigint,
                v_position[v_out_visit[place]],
                v_position[v_out_visit[place]],
                run.scope_key,
                'queued_promotion',
                NULL::integer,
                1::bigint,
                NULL::integer,
                NULL::jsonb;
        ELSIF v_count > 0 THEN
            RETURN QUERY
            UPDATE tenantfair_run AS run
            SET
                -- No change: named here, the generated scope_key is compiled once; else it is parsed again for each row.
                tenant_id = run.tenant_id,
                wake_at = NULL,
                claim_token = CASE
                    WHEN outcome.poison THEN NULL
                    ELSE (v_tokens || (1000 + v_outcomes + outcome.place)::text)::uuid
                END,
                claimed_at = CASE WHEN outcome.poison THEN NULL ELSE p_now END,
                claimed_by = CASE WHEN outcome.poison THEN NULL ELSE v_worker END,
                tenant_admitted_at = CASE WHEN outcome.poison THEN NULL ELSE coalesce(run.tenant_admitted_at, p_now) END,
                claim_attempts = run.claim_attempts + CASE WHEN outcome.poison THEN 0 ELSE 1 END,
                poisoned_at = CASE WHEN outcome.poison THEN p_now END,
                poison_reason = CASE WHEN outcome.poison THEN 'max_claim_attempts_exceeded' END,
                started_at = CASE WHEN outcome.poison THEN run.started_at ELSE coalesce(run.started_at, p_now) END,
                last_attempted_at = CASE WHEN outcome.poison THEN run.last_attempted_at ELSE p_now END,
                worker_ids = CASE
                    WHEN outcome.poison THEN run.worker_ids
                    -- Written past the package: one such row must not fail the whole call.
                    WHEN jsonb_typeof(run.worker_ids) <> 'array' THEN v_workers
                    WHEN jsonb_array_length(run.worker_ids) = 0 THEN v_workers
                    -- The last 32.
                    ELSE run.worker_ids - (-32) || v_workers
                END
            FROM (
                SELECT
                    place,
                    v_out_row[place] AS row,
                    v_out_class[place] AS class,
                    v_out_poison[place] AS poison,
                    v_out_eligible[place] AS eligible,
                    coalesce(v_ordinal[v_out_visit[place]], v_out_visit[place]) AS walked,
                    -- Outcomes of the same position before this one.
                    place - array_position(v_out_visit, v_out_visit[place]) AS earlier
                FROM generate_series(1, v_count) AS place
                OFFSET 0
            ) AS outcome
            WHERE run.ctid = outcome.row
            RETURNING
                'outcome',
                NULL::text,
                run.run_id,
                run.tenant_id,
                run.task_path,
                run.args,
                run.kwargs,
                run.state,
                run.pending_signals,
                run.checkpoint_seq,
                run.failures,
                run.retry_limit::integer,
                run.claim_abandons,
                run.queue_name,
                run.backend,
                run.enqueued_at,
                run.started_at,
                run.errors,
                run.worker_ids,
                run.claim_token,
                run.claimed_at,
                run.claim_attempts,
                run.poisoned_at,
                run.poison_reason,
                coalesce(outcome.class, 'queued_ready'),
                outcome.eligible,
                v_call_token,
                transaction_id,
                p_demand,
                v_inspections + outcome.walked + outcome.earlier / c_quantum,
                outcome.earlier % c_quantum + 1,
                NULL::bigint,
                coalesce(v_position[outcome.walked - (outcome.earlier < c_quantum)::integer], v_cursor),
                NULL::bigint,
                v_position[outcome.walked],
                v_position[outcome.walked],
                run.scope_key,
                CASE outcome.class
                    WHEN 'expired' THEN 'expired_recovery'
                    WHEN 'admitted_ready' THEN 'admitted_reacquisition'
                    ELSE 'queued_promotion'
                END,
                NULL::integer,
                1::bigint,
                NULL::integer,
                NULL::jsonb;
        END IF;

        IF p_trace THEN
            v_rank := 1;
            FOR v_visit IN 1..v_walked + v_repeat - 1 LOOP
                v_place := least(v_visit, v_walked);
                row_kind := 'inspection';
                visit_ordinal := v_inspections + v_visit;
                cursor_before := CASE WHEN v_visit = 1 THEN v_cursor ELSE cursor_after END;
                cursor_after := v_position[v_place];
                ring_position := v_position[v_place];
                IF coalesce(v_ordinal[v_rank], v_rank) = v_place THEN
                    scope_key := v_scope[v_rank];
                    disposition := CASE WHEN v_whole THEN 'grant' ELSE v_disposition[v_rank] END;
                    outcome_count := CASE WHEN v_whole THEN v_quantum[v_rank] ELSE v_granted[v_rank] END;
                    IF v_repeat > 1 THEN
                        outcome_count := least(c_quantum, outcome_count - c_quantum * (v_visit - 1));
                    END IF;
                    v_rank := least(v_rank + 1, v_planned);
                ELSE
                    scope_key := v_seen_scope[v_place];
                    disposition := CASE WHEN v_found[v_place] < 0 THEN 'cap_debt_denial' ELSE 'empty_page' END;
                    outcome_count := 0;
                END IF;
                epoch_delta := (outcome_count > 0)::integer;
                RETURN NEXT;
            END LOOP;
        END IF;

        v_outcomes := v_outcomes + cardinality(v_out_row);
        v_inspections := v_inspections + v_walked + v_repeat - 1;
        v_laps := v_laps + v_repeat - 1;
        v_cursor := v_position[v_walked];
        EXIT WHEN v_count = v_demand;

        v_demand := v_demand - v_count;
        v_visits := v_visits - (v_walked + v_repeat - 1);
        EXIT WHEN v_visits <= 0 OR v_grants <= 0;
        v_ready_served := v_ready_served OR v_whole;
        v_guessed := NULL;
        v_whole := NULL;
        v_out_class := NULL;
        v_out_poison := NULL;
        v_from := v_cursor;
        IF v_walked = cardinality(v_position) AND v_walked < v_chunk THEN
            v_from := 0;
        END IF;
    END LOOP;

    IF v_inspections > 0 THEN
        UPDATE tenantfair_policy AS policy
        SET
            scan_ring_position = v_cursor,
            scan_laps = v_laps,
            scan_fruitless = v_inspections - c_grants + v_grants,
            updated_at = p_now
        WHERE policy.ctid = v_policy.row;
    END IF;
    v_setting := set_config('lock_timeout', v_caller_timeout, true);

    row_kind := 'call';
    IF p_trace THEN
        visit_ordinal := NULL;
        ring_position := NULL;
        scope_key := NULL;
        disposition := NULL;
        epoch_delta := NULL;
    END IF;
    outcome_count := v_outcomes;
    inspections := v_inspections;
    laps_before := v_policy.scan_laps;
    cursor_before := v_policy.scan_ring_position;
    laps_after := v_laps;
    cursor_after := v_cursor;
    denials := '{"partition_lock_skip": 0, "empty_page": 0, "lock_miss": 0, "stale": 0, "cap_debt_denial": 0, "denied": 0}'::jsonb;
    IF v_inspections + v_grants > c_grants THEN
        v_capped := coalesce(v_capped, 0);
        denials := denials || jsonb_build_object(
            'cap_debt_denial', v_capped,
            'empty_page', v_inspections + v_grants - c_grants - v_capped - coalesce(cardinality(v_failed), 0)
        );
        FOREACH v_reason IN ARRAY coalesce(v_failed, '{}') LOOP
            denials[v_reason] := to_jsonb(denials[v_reason]::integer + 1);
        END LOOP;
    END IF;
    RETURN NEXT;
END
$tenantfair_claim$;
