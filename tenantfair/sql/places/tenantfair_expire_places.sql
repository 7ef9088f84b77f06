-- Deletes the oldest places that no worker has renewed. A claim calls it, so it waits for nothing.
CREATE OR REPLACE FUNCTION tenantfair_expire_places(p_now timestamptz)
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_expire_places$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    DELETE FROM tenantfair_handover WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_handover WHERE queue_name IS NOT NULL AND not_before <= p_now
        ORDER BY not_before LIMIT 256 FOR UPDATE SKIP LOCKED
    ));
END
$tenantfair_expire_places$;
