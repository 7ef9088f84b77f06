-- How many ends of a tenant have yet to become runs.
CREATE OR REPLACE FUNCTION tenantfair_recorded_ends(p_scope text)
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_recorded_ends$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN (SELECT pg_catalog.count(*) FROM tenantfair_absorbed WHERE scope_key = p_scope AND serial_key IS NOT NULL);
END
$tenantfair_recorded_ends$;
