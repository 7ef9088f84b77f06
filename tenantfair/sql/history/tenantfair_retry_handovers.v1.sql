-- Notes these keys of a tenant again, and deletes their handovers that are due.
CREATE OR REPLACE FUNCTION tenantfair_retry_handovers(p_scope_key text, p_keys text[], p_now timestamptz)
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_retry_handovers$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    DELETE FROM tenantfair_handover WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_handover
        WHERE scope_key = p_scope_key AND serial_key = ANY (p_keys) AND not_before <= p_now
        FOR UPDATE SKIP LOCKED
    ));
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key)
    SELECT p_scope_key, 0, 'infinity', taken.serial_key FROM pg_catalog.unnest(p_keys) AS taken (serial_key)
    -- A note would bring a removed tenant back.
    WHERE (
        SELECT true FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope_key AND run.serial_key = taken.serial_key AND run.finished_at IS NULL LIMIT 1
    );
END
$tenantfair_retry_handovers$;
