-- Returns the open handovers, so that no role needs a right on their table.
CREATE OR REPLACE FUNCTION tenantfair_handovers()
    RETURNS TABLE (scope_key text, serial_key text, not_before timestamptz, run_id uuid)
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_handovers$
BEGIN
    IF NOT (tenantfair_caller_reads('scope_key'::text) AND tenantfair_caller_reads('serial_key'::text)) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN QUERY
    SELECT open.scope_key, open.serial_key, open.not_before, open.run_id FROM tenantfair_handover AS open ORDER BY 1;
END
$tenantfair_handovers$;
