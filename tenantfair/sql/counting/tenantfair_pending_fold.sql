-- Calls tenantfair_fold at the commit. The trigger fires for the note that opened the fold. Its first firing only queues
-- a second one, behind the host's own deferred triggers, so that their writes are folded with the rest.
CREATE OR REPLACE FUNCTION tenantfair_pending_fold()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_pending_fold$
BEGIN
    IF TG_RELID <> 'tenantfair_pending'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_pending alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.delta = 0 AND NEW.batch_id IS NULL THEN
        PERFORM tenantfair_fold();
    ELSE
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta, due_at, queue_name)
        VALUES (NEW.xid, true, NEW.scope_key, 0, NEW.due_at, NEW.queue_name);
    END IF;
    RETURN NULL;
END
$tenantfair_pending_fold$;

CREATE CONSTRAINT TRIGGER tenantfair_pending_fold
    AFTER INSERT ON tenantfair_pending
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW
    WHEN (NEW.opens)
    EXECUTE FUNCTION tenantfair_pending_fold();
