-- The era for this transaction's nudges and alarms: the newest, if a shared lock can keep that open until the commit,
-- and otherwise era 0. It never waits, and it locks no row, so it cannot fail under REPEATABLE READ.
CREATE OR REPLACE FUNCTION tenantfair_writing_era()
    RETURNS bigint
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_writing_era$
DECLARE
    c_table CONSTANT oid := 'tenantfair_era'::regclass::oid;
    -- A long transaction keeps only its first era open. A rollback to a savepoint takes this back with the lock.
    c_held  CONSTANT text := 'tenantfair.era_' || c_table::text;
    v_era   bigint := nullif(current_setting(c_held, true), '')::bigint;
    v_after record;
BEGIN
    IF v_era IS NOT NULL THEN
        RETURN v_era;
    END IF;
    v_era := coalesce((SELECT newest FROM tenantfair_era ORDER BY newest DESC LIMIT 1), 1);
    -- step: hold_era
    IF NOT pg_try_advisory_xact_lock_shared(c_table::integer, (v_era % 2147483648)::integer) THEN
        RETURN 0;
    END IF;
    -- The era may have been closed before the lock. Without a new snapshot, only xmax shows that the row has changed.
    SELECT newest, xmax = '0'::xid AS is_unchanged INTO v_after FROM tenantfair_era ORDER BY newest DESC LIMIT 1;
    IF coalesce(v_after.newest, 1) = v_era
        AND (v_after.is_unchanged OR current_setting('transaction_isolation') = 'read committed')
    THEN
        RETURN set_config(c_held, v_era::text, true)::bigint;
    END IF;
    RETURN 0;
END
$tenantfair_writing_era$;
