-- This trigger, tenantfair_partition_changed and tenantfair_policy_changed nudge a tenant for the writes that the fold
-- does not see, and check the options that were written.
-- None asks whether the tenant is parked: a claim may be parking it at this moment.
--
-- They run as the owner, so writers need no rights on the nudges; and only for their own tables, because any role can
-- attach a trigger function to a table of its own. The options are checked here because a CHECK is parsed again at
-- every grant.

-- Nudges the tenant of a run that was given back, rescheduled, woken or poisoned, or whose lease was set back.
CREATE OR REPLACE FUNCTION tenantfair_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_run_changed$
DECLARE
    v_queues jsonb := '[""]';
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.unique_key IS NOT NULL AND (NEW.wake_at IS DISTINCT FROM OLD.wake_at OR OLD.unique_key IS NULL) THEN
        PERFORM tenantfair_hold_successor(NEW.run_id, NEW.scope_key, NEW.task_path, NEW.unique_key, NEW.wake_at);
    END IF;
    IF OLD.finished_at IS NOT NULL OR OLD.serial_key IS NOT NULL AND OLD.key_held_since IS NULL THEN
        -- The fold sees a revived run, and nudges a tenant once for all the keys that it passes on.
        RETURN NULL;
    END IF;
    IF NEW.wake_at IS NOT NULL AND coalesce(OLD.tenant_admitted_at, OLD.claimed_at) IS NULL THEN
        -- The run had no slot, and so has freed none.
        v_queues := tenantfair_with_queue(NULL::jsonb, NEW.queue_name);
    END IF;
    PERFORM tenantfair_nudge_turn(turn.ring_position, NEW.scope_key, v_queues) FROM tenantfair_turn_of(NEW.scope_key) AS turn;
    IF NOT FOUND THEN
        -- This transaction enqueued the tenant's first run, and its fold will create the position.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    PERFORM tenantfair_enlist_for(NEW.scope_key, v_queues, NULL::timestamptz);
    RETURN NULL;
END
$tenantfair_run_changed$;

CREATE OR REPLACE TRIGGER tenantfair_run_changed
    AFTER UPDATE ON tenantfair_run
    FOR EACH ROW
    WHEN (NEW.claim_token IS NULL AND NEW.finished_at IS NULL OR NEW.claimed_at < OLD.claimed_at)
    EXECUTE FUNCTION tenantfair_run_changed();
