-- Keeps the next run of a unique key from being due while a cancelled run of that key has a place. It is put off until the
-- place would expire, and leaves a due handover. Once the place is gone or half of that time is over, maintenance makes the run due again, which comes back here.
CREATE OR REPLACE FUNCTION tenantfair_hold_successor(p_run_id uuid, p_scope text, p_task text, p_key text, p_due_at timestamptz)
    RETURNS void
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_hold_successor$
DECLARE
    c_key   CONSTANT text := tenantfair_end_key(NULL::uuid, p_task, p_key, NULL::text);
    c_until CONSTANT timestamptz := (
        SELECT max(not_before) FROM tenantfair_place WHERE scope_key = p_scope AND end_key = c_key AND not_before > clock_timestamp()
    );
BEGIN
    -- The times are equal after the update below. A run that is due later is noted too, because the place may be renewed.
    IF c_until <> p_due_at THEN
        INSERT INTO tenantfair_handover (scope_key, serial_key, run_id, end_key, due_at, held_until)
        VALUES (p_scope, '', p_run_id, c_key, p_due_at, greatest(p_due_at, c_until));
        UPDATE tenantfair_run SET wake_at = c_until, tenant_admitted_at = NULL WHERE run_id = p_run_id AND wake_at < c_until;
    END IF;
END
$tenantfair_hold_successor$;

-- After the insert, which may have waited for the cancel's commit. tenantfair_run_changed sees the updates.
CREATE OR REPLACE FUNCTION tenantfair_keyed_run_inserted()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_keyed_run_inserted$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    PERFORM tenantfair_hold_successor(NEW.run_id, NEW.scope_key, NEW.task_path, NEW.unique_key, NEW.wake_at);
    RETURN NULL;
END
$tenantfair_keyed_run_inserted$;

CREATE OR REPLACE TRIGGER tenantfair_keyed_run_inserted
    AFTER INSERT ON tenantfair_run
    FOR EACH ROW
    WHEN (NEW.unique_key IS NOT NULL)
    EXECUTE FUNCTION tenantfair_keyed_run_inserted();
