-- Gives a new debounced run its unique key when its transaction commits (decision 0051).
--
-- Until then no other transaction sees the run or waits for its key. If another run has taken the key meanwhile, that
-- one absorbs the enqueue, and this one is cancelled.
CREATE OR REPLACE FUNCTION tenantfair_debounce()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_debounce$
BEGIN
    IF TG_RELID <> 'tenantfair_absorbed'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_absorbed alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- The event of the run's first enqueue does the work.
    IF OLD.keyless_run = NEW.keyless_run THEN
        NULL;
    ELSIF tenantfair_take_key(NEW.keyless_run) THEN
        -- If an enqueue that expires later has replaced the first, the record stays, unless the run was taken back.
        DELETE FROM tenantfair_absorbed WHERE id = NEW.id AND keyless_run = NEW.keyless_run AND (
            run = NEW.run OR NOT EXISTS (SELECT FROM tenantfair_run WHERE id = NEW.keyless_run AND finished_at IS NULL)
        );
    ELSE
        UPDATE tenantfair_run
        SET
            status = 'cancelled', wake_at = NULL, finished_at = clock_timestamp(), updated_at = clock_timestamp(),
            errors = pg_catalog.jsonb_build_array(jsonb_strip_nulls(pg_catalog.jsonb_build_object(
                'exception_class_path', 'tenantfair.exceptions.RunSuperseded',
                'traceback', 'tenantfair.exceptions.RunSuperseded: another run with the same key does the work',
                -- Unknown if an open transaction has the key.
                'absorbed_by', (
                    SELECT run_id FROM tenantfair_run
                    WHERE unique_key = NEW.unique_key AND scope_key = NEW.scope_key AND task_path = NEW.task_path
                        AND finished_at IS NULL
                )
            )))
        WHERE id = NEW.keyless_run;
    END IF;
    RETURN NULL;
END
$tenantfair_debounce$;

CREATE CONSTRAINT TRIGGER tenantfair_debounce
    AFTER INSERT OR UPDATE ON tenantfair_absorbed
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW
    WHEN (NEW.keyless_run IS NOT NULL)
    EXECUTE FUNCTION tenantfair_debounce();

-- Returns false if the key is taken. A run that its own transaction has cancelled or deleted needs none.
CREATE OR REPLACE FUNCTION tenantfair_take_key(p_run bigint)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    -- An open transaction may have the key. If it rolls back, the enqueue gets a follow-up.
    SET lock_timeout = '50ms'
AS $tenantfair_take_key$
BEGIN
    -- A transaction waits in full only once, however many keys it has.
    IF current_setting('tenantfair.has_waited_for_key', true) = 'on' THEN
        SET LOCAL lock_timeout = '1ms';
    END IF;
    UPDATE tenantfair_run SET unique_key = debounce_key WHERE id = p_run AND finished_at IS NULL;
    RETURN true;
EXCEPTION
    WHEN unique_violation THEN
        RETURN false;
    WHEN lock_not_available OR deadlock_detected THEN
        PERFORM set_config('tenantfair.has_waited_for_key', 'on', true);
        RETURN false;
END
$tenantfair_take_key$;
