-- Inserts runs that enqueue_batch() has stored, and returns how many. If the project's constraints or triggers refuse
-- one, it inserts none and returns the SQLSTATE, because the outcome that ended the last stage must still commit.
-- It runs as the owner, under the rules of tenantfair_fold_batches.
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
                task_path, args, kwargs, queue_name, backend, retry_limit, priority, trace_context, on_end, timeout, metadata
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
                given.retry_limit, given.priority, given.trace_context, given.on_end::jsonb, given.timeout,
                given.metadata::jsonb
            FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, ordinal)
            CROSS JOIN jsonb_to_record(element.run) AS given (
                run_id uuid, run_after timestamptz, delay interval, expires_at timestamptz, expires_in interval,
                task_path text, args text, kwargs text, queue_name text, backend text,
                retry_limit smallint, priority smallint, trace_context text, on_end text, timeout float8, metadata text
            )
            ORDER BY element.ordinal;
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
