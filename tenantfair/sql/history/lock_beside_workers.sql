-- Locks the tables for a migration that runs beside workers and web processes.
--
-- The order is that of ticks, claims and commits, but a reader may take the tables in another. So each of the first
-- tries lets go of all of them before the server would end a deadlock with an error. The last one waits as usual.
DO $$
DECLARE
    c_timeout CONSTANT text := current_setting('lock_timeout');
    c_tries   CONSTANT integer := 10;
BEGIN
    FOR v_try IN 1..c_tries LOOP
        BEGIN
            PERFORM set_config('lock_timeout', CASE WHEN v_try < c_tries THEN '200ms' ELSE c_timeout END, true);
            LOCK TABLE
                tenantfair_periodictick, tenantfair_periodictask, tenantfair_policy, tenantfair_run, tenantfair_pending,
                tenantfair_partition, tenantfair_schedule, tenantfair_workerstatus
                IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF v_try = c_tries THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', c_timeout, true);
END
$$;
