-- Deletes the committed enqueues that need no run of their own any more.
CREATE OR REPLACE FUNCTION tenantfair_forget_absorbed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_forget_absorbed$
DECLARE
    v_expires_at timestamptz;
BEGIN
    IF TG_RELID NOT IN ('tenantfair_run'::regclass::oid, 'tenantfair_partition'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for tenantfair_run and tenantfair_partition alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        TRUNCATE tenantfair_absorbed;
    ELSIF TG_RELID = 'tenantfair_partition'::regclass::oid THEN
        DELETE FROM tenantfair_absorbed WHERE scope_key = OLD.scope_key;
    -- The run was claimed too late and is not called. Or it moves, and may expire on the target.
    ELSIF TG_OP = 'UPDATE' AND OLD.expires_at <= coalesce(
        OLD.started_at, NEW.started_at, CASE WHEN NEW.moving_to IS NOT NULL THEN timestamptz 'infinity' END
    ) THEN
        NULL;
    -- Deleting or cancelling a run withdraws the enqueues that it has absorbed so far.
    ELSIF TG_OP = 'DELETE' OR NEW.status = 'cancelled' OR tenantfair_starts_afresh(OLD.wake_at, OLD.state) THEN
        WITH seen AS (
            DELETE FROM tenantfair_absorbed WHERE id = ANY (ARRAY (
                SELECT id FROM tenantfair_absorbed
                WHERE scope_key = OLD.scope_key AND unique_key = OLD.unique_key AND task_path = OLD.task_path
                -- All claims of the domain wait for this one. What it leaves costs a needless run.
                LIMIT CASE WHEN NEW.claim_token IS NOT NULL THEN 1000 END
                FOR UPDATE SKIP LOCKED
            ))
            RETURNING coalesce(run ->> 'expires_at', 'infinity')::timestamptz AS expires_at
        )
        SELECT max(expires_at) INTO v_expires_at FROM seen;
        -- A first claim may be given back, and the run can then still expire.
        IF NEW.claim_token IS NOT NULL AND OLD.started_at IS NULL AND v_expires_at > NEW.expires_at THEN
            UPDATE tenantfair_run SET expires_at = nullif(v_expires_at, 'infinity') WHERE id = NEW.id;
        END IF;
    END IF;
    RETURN NULL;
END
$tenantfair_forget_absorbed$;

-- A run that a move has frozen is left out, because its copy on the target may have started.
CREATE OR REPLACE TRIGGER tenantfair_keyed_run_changed
    AFTER UPDATE OF claim_token, moving_to OR DELETE ON tenantfair_run
    FOR EACH ROW
    WHEN (OLD.unique_key IS NOT NULL AND OLD.finished_at IS NULL AND OLD.moving_to IS NULL)
    EXECUTE FUNCTION tenantfair_forget_absorbed();

CREATE OR REPLACE TRIGGER tenantfair_run_truncated
    AFTER TRUNCATE ON tenantfair_run
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_forget_absorbed();

CREATE OR REPLACE TRIGGER tenantfair_partition_deleted
    AFTER DELETE ON tenantfair_partition
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_forget_absorbed();
