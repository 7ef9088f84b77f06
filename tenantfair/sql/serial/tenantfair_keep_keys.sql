-- Keeps the keys of cancelled and interrupted attempts for another lease while their tasks execute, and frees them afterwards.
CREATE OR REPLACE FUNCTION tenantfair_keep_keys(p_tokens uuid[], p_are_executing boolean)
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_keep_keys$
DECLARE
    v_rows tid[];
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    v_rows := ARRAY (SELECT ctid FROM tenantfair_handover WHERE claim_token = ANY (p_tokens) FOR UPDATE SKIP LOCKED);
    IF p_are_executing THEN
        UPDATE tenantfair_handover SET not_before = clock_timestamp() + (statement_timestamp() - tenantfair_expired_before())
        WHERE ctid = ANY (v_rows);
    ELSE
        -- A key for which a run waits has another row, which is due.
        DELETE FROM tenantfair_handover WHERE ctid = ANY (v_rows);
    END IF;
END
$tenantfair_keep_keys$;
