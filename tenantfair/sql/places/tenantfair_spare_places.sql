-- Does for places what an outage's statements do for leases: those of p_workers (null: all) that were last renewed between
-- the two times count as renewed at p_to. Returns their number.
CREATE OR REPLACE FUNCTION tenantfair_spare_places(p_after timestamptz, p_before timestamptz, p_to timestamptz, p_workers text[])
    RETURNS bigint
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_spare_places$
DECLARE
    c_lease CONSTANT interval := statement_timestamp() - tenantfair_expired_before();
    v_count bigint;
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    UPDATE tenantfair_handover SET not_before = p_to + c_lease
    WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_handover
        WHERE queue_name IS NOT NULL AND not_before - c_lease > p_after AND not_before - c_lease < p_before
            AND (p_workers IS NULL OR claimed_by = ANY (p_workers))
        FOR UPDATE SKIP LOCKED
    ));
    GET DIAGNOSTICS v_count = ROW_COUNT;
    RETURN v_count;
END
$tenantfair_spare_places$;
