-- Counts the members of batches, and inserts what follows the last one (decision 0050).
--
-- Only tenantfair_fold() calls these functions, as the owner and while it holds the counts of the batches' tenants. So
-- the commits of one batch come one at a time, and exactly one of them sees its unfinished members reach zero.
-- The rule of tenantfair_fold holds here too: arguments match the built-in exactly, or the call names its schema.

-- Inserts runs that enqueue_batch() has stored, and returns how many. If the project's constraints or triggers refuse
-- one, it inserts none and returns the SQLSTATE, because the outcome that ended the last stage must still commit.
CREATE OR REPLACE FUNCTION tenantfair_insert_stage(
    p_batch tenantfair_batch, p_stage integer, p_runs jsonb, OUT inserted integer, OUT refusal text
)
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_insert_stage$
DECLARE
    c_now      CONSTANT timestamptz := clock_timestamp();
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
                task_path, args, kwargs, queue_name, backend, retry_limit, priority, trace_context
            )
            SELECT
                CASE
                    WHEN v_try = 1 AND given.run_id IS NOT NULL
                        AND (SELECT true FROM tenantfair_run AS used WHERE used.run_id = given.run_id) IS NULL
                    THEN given.run_id
                    ELSE tenantfair_new_run_id()
                END,
                -- Durations are stored in seconds, so the session's time zone does not matter.
                coalesce(given.run_after, c_now + given.delay, c_now),
                coalesce(given.expires_at, c_now + given.expires_in),
                c_now, c_now, nullif(p_batch.scope_key, ''), p_batch.batch_id, p_stage,
                given.task_path, given.args::jsonb, given.kwargs::jsonb, given.queue_name, given.backend,
                given.retry_limit, given.priority, given.trace_context
            FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, place)
            CROSS JOIN jsonb_to_record(element.run) AS given (
                run_id uuid, run_after timestamptz, delay interval, expires_at timestamptz, expires_in interval,
                task_path text, args text, kwargs text, queue_name text, backend text,
                retry_limit smallint, priority smallint, trace_context text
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

-- Starts the next stage of a locked batch that has no unfinished member, or ends it. Returns whether it inserted runs.
CREATE OR REPLACE FUNCTION tenantfair_advance_batch(p_batch_id uuid)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_advance_batch$
DECLARE
    v_batch      tenantfair_batch;
    v_has_failed boolean;
    v_members    integer := 0;
    v_reports    integer := 0;
BEGIN
    SELECT * INTO v_batch FROM tenantfair_batch WHERE batch_id = p_batch_id;
    v_batch.stage_error := NULL;
    IF v_batch.cancelled_at IS NULL THEN
        v_has_failed := NOT v_batch.allow_failures AND v_batch.failed + v_batch.cancelled > 0::bigint;
        WHILE NOT v_has_failed AND v_members = 0 AND v_batch.stage < jsonb_array_length(v_batch.stages) LOOP
            SELECT inserted, refusal, refusal IS NOT NULL INTO v_members, v_batch.stage_error, v_has_failed
            FROM tenantfair_insert_stage(v_batch, v_batch.stage + 1, v_batch.stages -> v_batch.stage);
            v_batch.stage := v_batch.stage + (NOT v_has_failed)::integer;
        END LOOP;
        IF v_has_failed AND v_batch.reported_at IS NULL AND v_batch.on_failure IS NOT NULL THEN
            SELECT inserted, coalesce(v_batch.stage_error, refusal) INTO v_reports, v_batch.stage_error
            FROM tenantfair_insert_stage(v_batch, NULL::integer, v_batch.on_failure);
        END IF;
    END IF;

    -- The counts are left alone: under an immediate constraint, another fold has counted the new members already.
    UPDATE tenantfair_batch
    SET
        stage = v_batch.stage,
        stage_error = v_batch.stage_error,
        reported_at = CASE WHEN v_reports > 0 THEN clock_timestamp() ELSE reported_at END,
        finished_at = CASE WHEN v_members = 0 THEN coalesce(finished_at, clock_timestamp()) END
    WHERE batch_id = p_batch_id;
    RETURN v_members + v_reports > 0;
END
$tenantfair_advance_batch$;

-- Applies a transaction's notes about batches, with one update for each batch. Returns whether it inserted runs.
CREATE OR REPLACE FUNCTION tenantfair_fold_batches(p_notes tenantfair_pending[])
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_fold_batches$
DECLARE
    v_sum          record;
    v_is_due       boolean;
    v_has_inserted boolean := false;
BEGIN
    FOR v_sum IN
        SELECT
            batch_id,
            scope_key,
            sum(delta)::bigint AS unfinished,
            coalesce(sum(completed)::bigint, 0) AS completed,
            coalesce(sum(failed)::bigint, 0) AS failed,
            coalesce(sum(cancelled)::bigint, 0) AS cancelled,
            -- A retry opens a batch that has ended. A new member does not.
            bool_or(delta > 0::bigint AND completed + failed + cancelled < 0::bigint) AS reopens,
            bool_or(cancels) AS cancels,
            min(adds_to) AS adds_to
        FROM pg_catalog.unnest(p_notes)
        GROUP BY batch_id, scope_key
        ORDER BY batch_id
    LOOP
        IF v_sum.adds_to IS NOT NULL THEN
            PERFORM FROM tenantfair_batch
            WHERE batch_id = v_sum.batch_id
                AND (stage = v_sum.adds_to AND (finished_at IS NULL OR v_sum.reopens) AND cancelled_at IS NULL) IS TRUE
                AND (moving_to IS NULL OR moving_from IS NOT NULL)
            FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE EXCEPTION 'batch % has gone on since this transaction added members to it', v_sum.batch_id
                    USING ERRCODE = 'serialization_failure';
            END IF;
        END IF;

        UPDATE tenantfair_batch
        SET
            unfinished = unfinished + v_sum.unfinished,
            completed = completed + v_sum.completed,
            failed = failed + v_sum.failed,
            cancelled = cancelled + v_sum.cancelled,
            cancelled_at = coalesce(
                cancelled_at, CASE WHEN v_sum.cancels AND (finished_at IS NULL OR v_sum.reopens) THEN clock_timestamp() END
            ),
            finished_at = CASE WHEN unfinished + v_sum.unfinished <= 0::bigint THEN finished_at END
        -- A run of another tenant is no member. IS TRUE keeps the lookup off the tenant's index.
        WHERE batch_id = v_sum.batch_id AND (scope_key = v_sum.scope_key) IS TRUE
        -- During a move, each database has only some of the members.
        RETURNING unfinished <= 0::bigint AND moving_to IS NULL INTO v_is_due;

        IF v_is_due THEN
            v_has_inserted := tenantfair_advance_batch(v_sum.batch_id) OR v_has_inserted;
        END IF;
    END LOOP;
    RETURN v_has_inserted;
END
$tenantfair_fold_batches$;
