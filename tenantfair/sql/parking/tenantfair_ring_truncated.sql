-- Django's flush truncates only the tables of models; this empties the claim's own with them.
CREATE OR REPLACE FUNCTION tenantfair_ring_truncated()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_ring_truncated$
BEGIN
    IF TG_RELID <> 'tenantfair_schedule'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_schedule alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    DELETE FROM tenantfair_handover;
    TRUNCATE tenantfair_nudge, tenantfair_alarm, tenantfair_cursor, tenantfair_roster;
    -- A restore may follow. The next sweep then opens the eras of the restored rows.
    DELETE FROM tenantfair_era WHERE newest > 0;
    PERFORM set_config('tenantfair.era_' || 'tenantfair_era'::regclass::oid::text, '', true);
    RETURN NULL;
END
$tenantfair_ring_truncated$;

CREATE OR REPLACE TRIGGER tenantfair_ring_truncated
    AFTER TRUNCATE ON tenantfair_schedule
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_ring_truncated();
