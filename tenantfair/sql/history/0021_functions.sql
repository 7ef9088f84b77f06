-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_audit()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_audit$
DECLARE
    -- A new tenant is compared with the defaults.
    c_old CONSTANT jsonb := coalesce(pg_catalog.to_jsonb(OLD), '{"weight": 1, "paused": false}');
    c_new CONSTANT jsonb := pg_catalog.to_jsonb(NEW);
BEGIN
    IF TG_RELID NOT IN ('tenantfair_policy'::regclass::oid, 'tenantfair_partition'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for the policy and the partitions alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    INSERT INTO tenantfair_auditentry (at, actor, action, scope_key, before, after)
    SELECT
        clock_timestamp(), tenantfair_actor(), TG_ARGV[0], c_new ->> 'scope_key',
        pg_catalog.jsonb_object_agg(field, c_old -> field), pg_catalog.jsonb_object_agg(field, c_new -> field)
    FROM pg_catalog.unnest(TG_ARGV[1:]) AS field
    WHERE c_old ->> field IS DISTINCT FROM c_new ->> field
        AND NOT tenantfair_is_repeated_pause(field, c_old, c_new)
    HAVING count(*) > 0;
    RETURN NULL;
END
$tenantfair_audit$;

CREATE OR REPLACE FUNCTION tenantfair_follow_up(p_after bigint, OUT passed bigint, OUT created integer)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET lock_timeout = '1ms'
AS $tenantfair_follow_up$
DECLARE
    c_ids CONSTANT bigint[] := ARRAY (SELECT id FROM tenantfair_absorbed WHERE id > p_after ORDER BY id LIMIT 200);
BEGIN
    SELECT c_ids[done.passed], done.created INTO passed, created FROM tenantfair_follow_up_on(c_ids) AS done;
END
$tenantfair_follow_up$;

CREATE OR REPLACE FUNCTION tenantfair_insert_stage(
    p_batch tenantfair_batch, p_stage integer, p_runs jsonb, OUT inserted integer, OUT refusal text
)
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_insert_stage$
DECLARE
    c_now      CONSTANT timestamptz := clock_timestamp();
    c_due_at   CONSTANT timestamptz := tenantfair_stage_due_at(p_batch, p_runs, c_now);
    -- The project's deferred constraints, which would otherwise fail the commit.
    c_deferred CONSTANT text := (
        SELECT string_agg(connamespace::regnamespace::text || '.'::text || quote_ident(conname::text), ', '::text)
        FROM pg_constraint
        WHERE conrelid = 'tenantfair_run'::regclass::oid AND condeferred
    );
BEGIN
    -- A run whose id has been taken since the enqueue gets another. The second try is for an id that the first could
    -- not see yet.
    FOR v_try IN 1..2 LOOP
        BEGIN
            INSERT INTO tenantfair_run (
                run_id, wake_at, expires_at, enqueued_at, updated_at, tenant_id, batch_id, batch_stage,
                task_path, args, kwargs, queue_name, backend, retry_limit, priority, trace_context, on_end
            )
            SELECT
                CASE
                    WHEN v_try = 1 AND given.run_id IS NOT NULL
                        AND (SELECT true FROM tenantfair_run AS used WHERE used.run_id = given.run_id) IS NULL
                    THEN given.run_id
                    ELSE tenantfair_new_run_id()
                END,
                -- Durations are stored in seconds, so the session's time zone does not matter.
                coalesce(given.run_after, c_now + nullif(given.delay, interval '0'), c_due_at),
                coalesce(given.expires_at, c_now + given.expires_in),
                c_now, c_now, nullif(p_batch.scope_key, ''), p_batch.batch_id, p_stage,
                given.task_path, given.args::jsonb, given.kwargs::jsonb, given.queue_name, given.backend,
                given.retry_limit, given.priority, given.trace_context, given.on_end::jsonb
            FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, place)
            CROSS JOIN jsonb_to_record(element.run) AS given (
                run_id uuid, run_after timestamptz, delay interval, expires_at timestamptz, expires_in interval,
                task_path text, args text, kwargs text, queue_name text, backend text,
                retry_limit smallint, priority smallint, trace_context text, on_end text
            )
            ORDER BY element.place;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF c_deferred IS NOT NULL THEN
                EXECUTE 'SET CONSTRAINTS ' || c_deferred || ' IMMEDIATE';
                EXECUTE 'SET CONSTRAINTS ' || c_deferred || ' DEFERRED';
            END IF;
            refusal := NULL;
            EXIT;
        EXCEPTION
            -- These say nothing about the runs. The whole transaction is tried again.
            WHEN transaction_rollback OR lock_not_available OR insufficient_resources OR system_error THEN
                RAISE;
            WHEN OTHERS THEN
                inserted := 0;
                refusal := SQLSTATE;
        END;
        EXIT WHEN refusal <> '23505';
    END LOOP;

    IF refusal IS NOT NULL THEN
        RAISE WARNING 'the runs that follow in batch % cannot be inserted: SQLSTATE %', p_batch.batch_id, refusal;
    -- A full queue fails a commit that notifies, and such a transaction cannot be prepared.
    ELSIF inserted > 0 AND p_batch.notifies AND pg_notification_queue_usage() < 0.5::float8
        AND (current_query() ~* 'PREPARE\s+TRANSACTION'::text) IS NOT TRUE
    THEN
        PERFORM pg_notify('tenantfair_' || 'tenantfair_run'::regclass::oid::text, ''::text);
    END IF;
END
$tenantfair_insert_stage$;

CREATE OR REPLACE FUNCTION tenantfair_next_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_nudged$
BEGIN
    RETURN (SELECT * FROM tenantfair_nudged(p_after, p_until, p_queues, p_eras) LIMIT 1);
END
$tenantfair_next_nudged$;

CREATE OR REPLACE FUNCTION tenantfair_pass_keys(p_notes tenantfair_pending[])
    RETURNS SETOF text
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_pass_keys$
DECLARE
    c_now CONSTANT timestamptz := clock_timestamp();
    -- Further keys are left to the workers, so that the counts are not locked for long.
    v_left  integer := 1000;
    v_scope text;
    v_key   text;
    v_first bigint;
    v_holds boolean;
    v_is_moving   boolean;
    v_held_at     timestamptz;
    v_enqueued_at timestamptz;
BEGIN
    FOR v_scope, v_key IN SELECT DISTINCT scope_key, serial_key FROM pg_catalog.unnest(p_notes) LOOP
        -- Earlier runs of a moving tenant may be on the other database. The end of the hold notes all its keys.
        SELECT
            coalesce(moved_to, moving_from) IS NOT NULL,
            CASE WHEN move_state ? 'held_on'::text THEN (move_state ->> 'held_at'::text)::timestamptz END
        INTO v_is_moving, v_held_at FROM tenantfair_partition WHERE scope_key = v_scope;
        CONTINUE WHEN v_is_moving;
        v_left := v_left - 1;
        IF v_key = ''::text THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key)
            SELECT DISTINCT scope_key, serial_key FROM tenantfair_run
            WHERE scope_key = v_scope AND serial_key > ''::text AND finished_at IS NULL;
            CONTINUE;
        ELSIF v_left < 0 THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
            CONTINUE;
        END IF;

        SELECT id, key_held_since IS NOT NULL, enqueued_at INTO v_first, v_holds, v_enqueued_at FROM tenantfair_run
        WHERE scope_key = v_scope AND serial_key = v_key AND finished_at IS NULL
        ORDER BY key_held_since, enqueued_at, id LIMIT 1;
        CONTINUE WHEN NOT FOUND;

        IF v_holds THEN
            -- A run that is forwarded late may bring a key that is held here already. It has the higher id.
            FOR v_first IN
                SELECT id FROM tenantfair_run
                WHERE scope_key = v_scope AND serial_key = v_key AND finished_at IS NULL AND key_held_since IS NOT NULL
                ORDER BY id + 0::bigint OFFSET 1
            LOOP
                UPDATE tenantfair_run SET key_held_since = NULL WHERE id = v_first AND claim_token IS NULL;
            END LOOP;
            CONTINUE;
        END IF;

        -- Since the tenant was held on a move's target, some processes may have enqueued there.
        CONTINUE WHEN v_enqueued_at >= v_held_at;

        -- A wait for the run could deadlock with cancel(), which locks the run before the count.
        UPDATE tenantfair_run
        SET status = 'running', wake_at = least(enqueued_at, c_now), key_held_since = c_now, updated_at = c_now
        WHERE id = (SELECT id FROM tenantfair_run WHERE id = v_first FOR NO KEY UPDATE SKIP LOCKED)
            AND NOT EXISTS (
                SELECT FROM tenantfair_handover WHERE scope_key = v_scope AND serial_key = v_key AND not_before > c_now
            );
        IF NOT FOUND THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
        ELSE
            RETURN NEXT v_scope;
        END IF;
    END LOOP;
END
$tenantfair_pass_keys$;

CREATE OR REPLACE FUNCTION tenantfair_plan_turns(
    p_cursor tenantfair_cursor, p_demand integer, p_limit integer, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_plan_turns$
DECLARE
    -- A turn that is not over comes first.
    c_after  CONSTANT bigint := p_cursor.ring_position - (p_cursor.turn_used > 0)::integer;
    v_visits tenantfair_visit[] := tenantfair_scan(c_after, p_cursor.lap_end, p_limit, false, p_share, p_request);
    c_in_lap CONSTANT integer := cardinality(v_visits);
    v_next_end bigint;
    v_is_whole boolean;
    v_rounds   integer := 1;
    v_visit    tenantfair_visit;
    v_shares   integer[];
BEGIN
    IF c_in_lap < p_limit THEN
        v_next_end := tenantfair_lap_end();
        -- With nothing left in this lap, the next one reaches the tenants beyond its end, if there are any.
        v_visits := v_visits || tenantfair_scan(
            0, CASE WHEN c_in_lap = 0 AND v_next_end <> p_cursor.lap_end THEN v_next_end ELSE c_after END,
            p_limit - c_in_lap, false, p_share, p_request
        );
        v_is_whole := cardinality(v_visits) < p_limit AND (c_in_lap = 0 OR v_next_end - 32 <= p_cursor.lap_end);
        IF v_is_whole AND p_share = 'starts' AND p_cursor.turn_used = 0 AND v_visits <> '{}' THEN
            v_rounds := greatest(1, least(
                CASE WHEN cardinality(v_visits) > 1 THEN 8 END,
                p_demand / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)
            ));
        END IF;
    END IF;
    FOREACH v_visit IN ARRAY v_visits LOOP
        -- A weight that was lowered during a turn leaves it one more start.
        v_shares := v_shares || greatest(1, v_rounds * v_visit.weight - greatest(
            v_visit.running, CASE v_visit.ring_position WHEN p_cursor.ring_position THEN p_cursor.turn_used END
        ));
    END LOOP;
    RETURN ROW(v_visits, v_shares, false, v_is_whole, c_in_lap, v_next_end)::tenantfair_plan;
END
$tenantfair_plan_turns$;

CREATE OR REPLACE FUNCTION tenantfair_ring(p_after bigint, p_until bigint, p_queues text[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_ring$
    SELECT * FROM tenantfair_nudged(p_after, p_until, p_queues, tenantfair_eras())
$tenantfair_ring$;

CREATE OR REPLACE FUNCTION tenantfair_run_inserted()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_inserted$
DECLARE
    v_is_misnamed boolean;
    v_has_keys    boolean;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A single enqueue has nothing to add up, and starting the aggregates below takes longer than noting it.
    IF NOT EXISTS (SELECT FROM new_runs OFFSET 1) THEN
        INSERT INTO tenantfair_pending (scope_key, delta, due_at)
        SELECT scope_key, 1, coalesce(wake_at, '-infinity') FROM new_runs
        WHERE finished_at IS NULL AND batch_stage IS NULL AND serial_key IS NULL
            AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
        IF FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    WITH inserted AS MATERIALIZED (
        SELECT
            scope_key,
            count(*) FILTER (WHERE finished_at IS NULL) AS unfinished,
            min(coalesce(wake_at, CASE WHEN serial_key IS NULL THEN '-infinity' ELSE 'infinity' END::timestamptz))
                FILTER (WHERE finished_at IS NULL) AS due_at,
            CASE WHEN batch_stage IS NOT NULL THEN batch_id END AS member_of,
            serial_key
        FROM new_runs
        GROUP BY scope_key, member_of, serial_key
    ),
    noted AS (
        INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, serial_key)
        SELECT * FROM inserted WHERE unfinished > 0::bigint AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''))
    )
    SELECT bool_or(NOT tenantfair_tenant_is_well_formed(nullif(scope_key, ''))), bool_or(serial_key IS NOT NULL)
    INTO v_is_misnamed, v_has_keys FROM inserted;
    IF v_is_misnamed THEN
        RAISE EXCEPTION 'a tenant id is in form NFC, has 1..255 bytes, no control characters, no white space at its ends'
            USING
                ERRCODE = 'check_violation',
                CONSTRAINT = 'tenantfair_run_tenant',
                TABLE = 'tenantfair_run',
                COLUMN = 'tenant_id';
    END IF;
    IF v_has_keys THEN
        PERFORM tenantfair_keep_order(scope_key, serial_key, min(enqueued_at), pg_catalog.array_agg(id))
        FROM new_runs
        WHERE serial_key IS NOT NULL
        GROUP BY scope_key, serial_key
        -- The runs that a move brings were enqueued before this transaction, and keep their times.
        HAVING min(enqueued_at) >= least(transaction_timestamp(), statement_timestamp())
            AND max(enqueued_at) <= clock_timestamp();
    END IF;
    RETURN NULL;
END
$tenantfair_run_inserted$;

CREATE OR REPLACE FUNCTION tenantfair_scan(
    p_after bigint, p_until bigint, p_limit integer, p_borrowers boolean, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
AS $tenantfair_scan$
DECLARE
    v_queues text[] := p_request.queues;
    -- The borrowers that tenantfair_walk_sets keeps from this walk.
    c_passed CONSTANT bigint[] := nullif(current_setting('tenantfair.passed', true), '')::bigint[];
BEGIN
    IF v_queues IS NULL AND tenantfair_queue_limits() <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues(tenantfair_queue_limits());
    END IF;
    RETURN ARRAY (
        SELECT ROW(
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at,
            -- Nudges pile up on a tenant that always has work, so a visit that finds 64 parks it. Before a loan,
            -- tenantfair_untidy_positions has seen to that.
            NOT p_borrowers AND part.scope_key IS NOT NULL AND EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(nudge.era) = 0
                    AND nudge.ring_position = ring.ring_position
                OFFSET 63
            )
        )::tenantfair_visit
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
                    WHEN p_share <> 'slots' THEN NULL
                    WHEN group_key IS NOT NULL THEN tenantfair_running(scope_key, p_request)
                    -- A turn passes a borrower, however many claims it has.
                    ELSE cardinality(ARRAY (
                        SELECT true FROM tenantfair_live_claims(place.scope_key, p_request)
                        LIMIT CASE WHEN NOT p_borrowers THEN weight END
                    ))
                END AS running
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE (coalesce(part.running, 0) >= coalesce(part.weight, 1)) = p_borrowers AND CASE
            WHEN (ring.ring_position = ANY (c_passed)) IS NOT TRUE THEN true
            -- One of its runs may have ended since, and a tenant below its share is never passed.
            WHEN p_share = 'slots' THEN NOT p_borrowers
            ELSE part.weight > tenantfair_running(place.scope_key, ROW(NULL, p_request.expired_before, 1, 1, NULL, NULL))
        END
        LIMIT p_limit
    );
END
$tenantfair_scan$;

CREATE OR REPLACE FUNCTION tenantfair_serial_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_serial_run_changed$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_OP = 'UPDATE'::text AND NEW.finished_at IS NULL THEN
        -- A retry, a signal and an interrupt all queue the run.
        IF OLD.finished_at IS NOT NULL OR NEW.key_held_since IS NULL AND NEW.status = 'running'::text THEN
            UPDATE tenantfair_run
            SET
                status = 'waiting', key_held_since = NULL, wake_at = NULL, tenant_admitted_at = NULL, poisoned_at = NULL,
                poison_reason = NULL
            WHERE id = NEW.id;
        END IF;
        IF OLD.finished_at IS NULL AND (OLD.claim_token IS NULL OR NEW.key_held_since IS NOT NULL) THEN
            RETURN NULL;
        END IF;
    ELSIF OLD.finished_at IS NOT NULL THEN
        RETURN NULL;
    END IF;
    -- A run that its worker has found expired is cancelled too, but has no start.
    IF OLD.claim_token IS NOT NULL
        AND (TG_OP = 'DELETE'::text OR NEW.finished_at IS NULL OR NEW.status = 'cancelled'::text AND NEW.started_at IS NOT NULL)
    THEN
        -- The task goes on for a while, so its lease goes on here.
        INSERT INTO tenantfair_handover (scope_key, serial_key, not_before, run_id, claim_token)
        VALUES (
            OLD.scope_key, OLD.serial_key, OLD.claimed_at + (statement_timestamp() - tenantfair_expired_before()),
            OLD.run_id, OLD.claim_token
        );
    END IF;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key)
    VALUES (OLD.scope_key, 0, 'infinity', OLD.serial_key);
    RETURN NULL;
END
$tenantfair_serial_run_changed$;

CREATE OR REPLACE FUNCTION tenantfair_shipment_guard()
    RETURNS trigger
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_shipment_guard$
BEGIN
    IF NEW.move_state ? 'batches' AND NEW.moved_to IS DISTINCT FROM OLD.moved_to THEN
        RAISE EXCEPTION 'a batch of the tenant is being handed over; reverse the move with a later version'
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.move_state #> '{batch,runs}' IS DISTINCT FROM OLD.move_state #> '{batch,runs}' THEN
        IF (
            SELECT bool_or(batch_id IS NOT NULL OR serial_key IS NOT NULL AND NOT NEW.move_state -> 'batch' ? 'has_keys')
            FROM tenantfair_run
            WHERE id = ANY (ARRAY (SELECT jsonb_array_elements_text(NEW.move_state #> '{batch,runs}')::bigint))
        ) THEN
            RAISE EXCEPTION 'this version cannot move the runs of a batch or of a serial key; they wait for a later one'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
    END IF;
    IF NEW.move_state -> 'batch' IS DISTINCT FROM OLD.move_state -> 'batch' AND NOT NEW.move_state -> 'batch' ? 'has_on_end' THEN
        PERFORM FROM tenantfair_run
        WHERE num_nonnulls(on_end, followed_end) > 0 AND id = ANY (ARRAY (
            SELECT jsonb_array_elements_text(coalesce(NEW.move_state #> '{batch,runs}', NEW.move_state #> '{batch,members}'))::bigint
        ));
        IF FOUND THEN
            RAISE EXCEPTION 'this version cannot move runs with on_end; they wait for a later one'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
    END IF;
    RETURN NEW;
END
$tenantfair_shipment_guard$;

CREATE OR REPLACE FUNCTION tenantfair_untidy_positions()
    RETURNS bigint[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_untidy_positions$
BEGIN
    RETURN ARRAY (
        SELECT ring.ring_position
        -- Writes nudge every queue, so theirs are the nudges that an empty set of queues sees.
        FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') AS ring
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(era) = 0 AND ring_position = ring.ring_position
                LIMIT 64
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE cardinality(named.scopes) = 64 OR EXISTS (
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

CREATE OR REPLACE FUNCTION tenantfair_walk(
    p_request tenantfair_request, p_reserve integer, p_trace boolean, p_policy tenantfair_policy, p_policy_row tid,
    p_call tenantfair_claim_row
)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql
AS $tenantfair_walk$
DECLARE
    v_call    tenantfair_claim_row := p_call;
    v_cursor  tenantfair_cursor := tenantfair_load_cursor(p_policy, p_request.queues);
    v_demand  integer := least(p_request.demand, 256);
    v_grants  integer := 32;
    v_alarms  bigint[];
    v_plan    tenantfair_plan;
    v_picked  tenantfair_picked;
    v_ended   record;
    v_denials text[];
    v_untidy  bigint[];
    v_parked  boolean;
    v_lends   boolean := false;
    v_refused bigint[] := '{}';
    v_members text[];
    -- Whether there may be work that this call has not looked at.
    v_is_cut  boolean;
    v_timers  bigint;
    v_is_empty boolean;
    -- Whether the last plan has brought every waiting tenant up to its share.
    v_all_borrow boolean;
    v_count   integer;
    v_done    boolean;
BEGIN
    -- For the triggers of a certificate: what this call was asked for, and which commits it is sure to see.
    v_done := set_config('tenantfair.claim', json_build_array(pg_current_snapshot(), p_request)::text, true) IS NULL;
    -- What tenantfair_pick_runs has kept from an earlier walk of this transaction is out of date.
    v_done := set_config('tenantfair.kept', '', true) IS NULL;
    v_call.laps_before := v_cursor.laps;
    v_call.cursor_before := v_cursor.ring_position;
    v_call.cursor_after := v_cursor.ring_position;
    -- step: take_alarms
    SELECT array_agg(ring_position), count(*) - count(recheck_since) INTO v_alarms, v_timers
    FROM tenantfair_due_alarms(p_request.now, p_request.expired_before, p_policy.scan_budget)
    WHERE NOT p_policy.paused;
    v_parked := v_alarms IS NOT NULL;
    -- Rechecks that are left over do not keep the call from lending.
    v_is_cut := v_timers >= p_policy.scan_budget;
    IF v_parked THEN
        PERFORM tenantfair_park(
            ARRAY (SELECT DISTINCT unnest(v_alarms)), p_policy, p_request.now, p_request.expired_before
        );
    END IF;

    v_call.disposition := CASE WHEN p_policy.paused THEN 'exhausted' END;
    WHILE v_call.disposition IS NULL LOOP
        -- step: plan
        IF v_plan.is_whole THEN
            -- Often the last plan's tenants are all parked now. One lookup shows that for less than the plans would cost.
            v_is_empty := tenantfair_next_nudged(0, 9223372036854775807, NULL, tenantfair_eras()) IS NULL;
        END IF;
        IF v_is_empty THEN
            -- Neither turns nor loans are left.
            v_plan := NULL;
            v_lends := true;
        ELSIF v_all_borrow OR v_lends AND v_demand <= p_reserve THEN
            -- This plan would be empty, and making it would read every borrower.
            v_plan := NULL;
            v_all_borrow := false;
        ELSIF v_lends THEN
            v_plan := tenantfair_plan_loans(v_demand - p_reserve, v_grants, v_refused, p_request);
        ELSE
            -- Plan as many positions as the demand. After a visit without a grant, plan as many as the budget allows.
            v_count := least(CASE WHEN v_refused = '{}' THEN v_demand END, v_grants, p_policy.scan_budget - v_call.inspections);
            v_plan := tenantfair_plan_turns(v_cursor, v_demand, v_count, p_policy.share, p_request);
        END IF;

        v_done := v_plan.shares IS NULL;
        IF NOT v_done THEN
            -- step: pick
            v_picked := tenantfair_pick_runs(v_plan, v_demand, p_policy, p_request);
            v_count := coalesce(cardinality(v_picked.picks), 0);
            v_demand := v_demand - v_count;
            v_is_cut := v_is_cut OR ('cut_short' = ANY (v_picked.misses)) IS TRUE;
            IF v_picked.served IS NOT NULL THEN
                -- Read before the rows are updated and get other tids.
                v_members := ARRAY (SELECT scope_key FROM tenantfair_partition WHERE ctid = ANY (v_picked.served));
            END IF;
            IF v_count > 0 OR v_picked.served IS NOT NULL THEN
                -- step: lease
                RETURN QUERY SELECT * FROM tenantfair_lease_runs(
                    v_plan, v_picked, p_policy, p_request.now, p_request.queues, v_call
                );
            END IF;
            IF v_picked.served IS NOT NULL THEN
                PERFORM tenantfair_refresh(NULL, v_members, p_policy, p_request);
            END IF;
            v_ended := tenantfair_end_visits(v_plan, v_picked, v_demand = 0, p_policy, p_request);
            v_denials := v_ended.denials;
            IF p_trace THEN
                RETURN QUERY SELECT * FROM tenantfair_trace_rows(v_plan, v_picked, v_denials, v_call);
            END IF;
            IF NOT v_lends THEN
                IF v_plan.is_whole AND p_policy.share = 'slots' AND v_picked.granted = v_plan.shares
                    AND v_cursor.turn_used = 0 AND v_ended.has_moved IS NOT TRUE
                THEN
                    v_all_borrow := NOT EXISTS (SELECT FROM unnest(v_picked.picks) WHERE is_poison);
                END IF;
                v_cursor := tenantfair_advance(v_cursor, v_plan, v_picked, v_demand = 0);
            END IF;

            FOR i IN 1..v_picked.visited LOOP
                IF v_denials[i] IS NULL THEN
                    v_grants := v_grants - 1;
                ELSE
                    v_call.denials[v_denials[i]] := to_jsonb(coalesce(v_call.denials[v_denials[i]]::integer, 0) + 1);
                    v_refused := v_refused || (v_plan.visits[i]).ring_position;
                END IF;
            END LOOP;
            v_call.outcome_count := v_call.outcome_count + v_count;
            v_call.inspections := v_call.inspections + v_picked.visited;
            v_call.cursor_after := v_cursor.ring_position;
            v_done := v_plan.is_whole IS TRUE AND v_count = 0 AND v_ended.has_moved IS NOT TRUE;
        END IF;

        IF v_done AND NOT v_lends AND p_policy.share = 'slots' THEN
            v_untidy := tenantfair_untidy_positions();
            IF v_untidy <> '{}' THEN
                v_parked := true;
                v_done := NOT tenantfair_has_moved(
                    v_untidy, tenantfair_park(v_untidy, p_policy, p_request.now, p_request.expired_before)
                );
            END IF;
        END IF;

        IF v_demand = 0 THEN
            v_call.disposition := 'filled';
        ELSIF v_grants = 0 OR v_done AND v_is_cut
            OR NOT v_done AND NOT v_lends AND v_call.inspections >= p_policy.scan_budget
        THEN
            v_call.disposition := 'budget';
        ELSIF v_done AND NOT v_lends AND p_policy.share = 'slots' THEN
            -- No tenant below its share is waiting.
            v_lends := true;
        ELSIF v_done AND cardinality(v_alarms) - v_timers >= p_policy.scan_budget THEN
            v_call.disposition := 'budget';
        ELSIF v_done THEN
            v_call.disposition := 'exhausted';
            -- No tenant waits for this lap to end, so the next call may give it a new end.
            v_cursor.lap_end := NULL;
            v_call.eligible_at := tenantfair_next_alarm(p_request.now);
        END IF;
    END LOOP;

    IF v_call.outcome_count = 0 AND v_call.inspections >= p_policy.scan_budget THEN
        PERFORM tenantfair_drop_nudges(v_cursor.ring_position);
    END IF;
    IF v_timers >= p_policy.scan_budget THEN
        PERFORM tenantfair_drop_timers(p_request.now);
    END IF;
    IF v_call.inspections > 0 OR v_parked THEN
        -- step: save_cursor
        v_done := tenantfair_save_cursor(v_cursor, p_policy_row, p_request.now);
    END IF;
    v_call.laps_after := v_cursor.laps;
    RETURN NEXT v_call;
END
$tenantfair_walk$;

CREATE OR REPLACE TRIGGER tenantfair_run_ended
    AFTER UPDATE OF finished_at, poisoned_at ON tenantfair_run
    FOR EACH ROW
    WHEN (NEW.on_end IS NOT NULL)
    EXECUTE FUNCTION tenantfair_run_ended();
