-- Notes these keys of a tenant again, and deletes their handovers that are due. The empty key stands for the runs and
-- batches that wait for a place.
CREATE OR REPLACE FUNCTION tenantfair_retry_handovers(p_scope_key text, p_keys text[], p_now timestamptz)
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_retry_handovers$
DECLARE
    c_half_lease CONSTANT interval := (statement_timestamp() - tenantfair_expired_before()) / 2::float8;
    v_due  tenantfair_handover[];
    v_open tenantfair_handover;
    v_run  record;
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    WITH due AS (
        DELETE FROM tenantfair_handover AS open WHERE ctid = ANY (ARRAY (
            SELECT ctid FROM tenantfair_handover AS note
            WHERE scope_key = p_scope_key AND serial_key = ANY (p_keys) AND not_before <= p_now
                -- A run that is put off for long enough is left alone while its place lasts.
                AND CASE WHEN held_until > p_now + c_half_lease THEN NOT EXISTS (
                    SELECT FROM tenantfair_place AS place
                    WHERE place.scope_key = p_scope_key AND place.end_key = note.end_key AND place.not_before > p_now
                ) ELSE true END
            FOR UPDATE SKIP LOCKED
        ))
        RETURNING open AS whole, serial_key, claim_token
    )
    SELECT ARRAY (SELECT DISTINCT whole FROM due WHERE serial_key = ''::text AND claim_token IS NULL) INTO v_due;
    FOREACH v_open IN ARRAY v_due LOOP
        IF v_open.batch_id IS NOT NULL THEN
            PERFORM tenantfair_review_batch(v_open.batch_id, NULL::integer);
            CONTINUE;
        END IF;
        SELECT id, task_path, unique_key, wake_at INTO v_run FROM tenantfair_run WHERE run_id = v_open.run_id
        FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            INSERT INTO tenantfair_handover SELECT v_open.* FROM tenantfair_run WHERE run_id = v_open.run_id;
        ELSIF v_run.wake_at = v_open.due_at THEN
            PERFORM tenantfair_hold_successor(v_open.run_id, p_scope_key, v_run.task_path, v_run.unique_key, v_run.wake_at);
        ELSIF v_run.wake_at = v_open.held_until THEN
            UPDATE tenantfair_run SET wake_at = v_open.due_at WHERE id = v_run.id;
        END IF;
    END LOOP;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key)
    SELECT p_scope_key, 0, 'infinity', taken.serial_key FROM pg_catalog.unnest(p_keys) AS taken (serial_key)
    -- A note would bring a removed tenant back.
    WHERE (
        SELECT true FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope_key AND run.serial_key = taken.serial_key AND run.finished_at IS NULL LIMIT 1
    );
END
$tenantfair_retry_handovers$;
