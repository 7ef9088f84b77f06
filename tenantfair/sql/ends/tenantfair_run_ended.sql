-- Records the run that tells of an end, in the transaction that stores that end (decision 0054).
--
-- A claim can end a run and must lock no count, so nothing is inserted into the runs here. tenantfair_follow_up_on does
-- that. The row names no task, so no run can absorb it.
CREATE OR REPLACE FUNCTION tenantfair_run_ended()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_run_ended$
DECLARE
    v_state  text;
    v_error  jsonb;
    v_key    text;
    v_run_id uuid;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.poisoned_at IS NOT NULL AND OLD.poisoned_at IS NULL THEN
        v_state := 'poisoned';
    ELSIF NEW.finished_at IS NOT NULL AND OLD.finished_at IS NULL THEN
        v_state := NEW.status;
    ELSE
        RETURN NULL;
    END IF;
    v_error := NEW.errors -> -1;
    IF v_state = 'cancelled'::text AND NEW.errors <> OLD.errors
        AND v_error ->> 'exception_class_path'::text = 'tenantfair.exceptions.RunExpired'::text
    THEN
        v_state := 'expired';
    END IF;
    v_run_id := tenantfair_new_run_id();
    v_key := tenantfair_end_key(NEW.run_id, NEW.task_path, coalesce(NEW.debounce_key, NEW.unique_key), NEW.serial_key);

    INSERT INTO tenantfair_absorbed (scope_key, unique_key, task_path, serial_key, run)
    VALUES (NEW.scope_key, v_run_id::text, '', v_key, pg_catalog.jsonb_build_object(
        'run_id', v_run_id,
        'tenant_id', NEW.tenant_id,
        'args', NEW.args,
        'kwargs', NEW.kwargs,
        'metadata', NEW.metadata,
        'trace_context', NEW.trace_context,
        'task_path', NEW.on_end -> 'task_path'::text,
        'queue_name', NEW.on_end -> 'queue_name'::text,
        'backend', NEW.on_end -> 'backend'::text,
        'retry_limit', NEW.on_end -> 'retry_limit'::text,
        'timeout', NEW.on_end -> 'timeout'::text,
        -- Before the backlog that the run was part of, and before any other of the default priority.
        'priority', greatest(NEW.on_end -> 'priority'::text, pg_catalog.to_jsonb(greatest(NEW.priority::integer, 0) + 1)),
        'status', 'waiting',
        'serial_key', v_key,
        'enqueued_at', clock_timestamp(),
        'followed_end', pg_catalog.jsonb_build_object('state', v_state, 'run_id', NEW.run_id, 'error', v_error, 'at', clock_timestamp())
    ));
    -- For the link on the run's page.
    UPDATE tenantfair_run SET on_end = on_end || pg_catalog.jsonb_build_object('run_id', v_run_id) WHERE id = NEW.id;
    RETURN NULL;
END
$tenantfair_run_ended$;

-- PostgreSQL parses this condition again for each claim and each batch of outcomes, so it is kept short.
CREATE OR REPLACE TRIGGER tenantfair_run_ended
    AFTER UPDATE OF finished_at, poisoned_at ON tenantfair_run
    FOR EACH ROW
    WHEN (NEW.on_end IS NOT NULL)
    EXECUTE FUNCTION tenantfair_run_ended();

-- The serial key of the run that follows a run's end. Runs with one key are about one object, so their ends keep their order
-- too. The hash bounds the length.
CREATE OR REPLACE FUNCTION tenantfair_end_key(p_run_id uuid, p_task text, p_unique_key text, p_serial_key text)
    RETURNS text
    LANGUAGE sql
    STABLE
AS $tenantfair_end_key$
    SELECT 'end:'::text
        || left(encode(sha256(textsend(coalesce(p_serial_key, p_task || ' '::text || p_unique_key, p_run_id::text))), 'hex'::text), 32)
$tenantfair_end_key$;
