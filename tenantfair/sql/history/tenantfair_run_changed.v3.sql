-- Nudges the tenant of a run that was given back, rescheduled, woken or poisoned, or whose lease was set back.
CREATE OR REPLACE FUNCTION tenantfair_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_run_changed$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF OLD.finished_at IS NOT NULL OR OLD.serial_key IS NOT NULL AND OLD.key_held_since IS NULL THEN
        -- The fold sees a revived run, and nudges a tenant once for all the keys that it passes on.
        RETURN NULL;
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.ring_position, NEW.scope_key FROM tenantfair_turn_of(NEW.scope_key) AS turn;
    IF NOT FOUND THEN
        -- This transaction enqueued the tenant's first run, and its fold will create the position.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    PERFORM tenantfair_enlist(NEW.scope_key);
    RETURN NULL;
END
$tenantfair_run_changed$;
