-- Notes all keys of a tenant that a move releases, whichever version makes the move.
CREATE OR REPLACE FUNCTION tenantfair_hold_ended()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_hold_ended$
BEGIN
    IF TG_RELID <> 'tenantfair_partition'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_partition alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key) VALUES (NEW.scope_key, 0, 'infinity', '');
    RETURN NULL;
END
$tenantfair_hold_ended$;

CREATE OR REPLACE TRIGGER tenantfair_hold_ended
    AFTER UPDATE OF moved_to, moving_from ON tenantfair_partition
    FOR EACH ROW
    WHEN (num_nonnulls(OLD.moved_to, OLD.moving_from) > 0 AND num_nonnulls(NEW.moved_to, NEW.moving_from) = 0)
    EXECUTE FUNCTION tenantfair_hold_ended();
