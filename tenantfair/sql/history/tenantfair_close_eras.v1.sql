-- Moves the live rows of the older eras into the newest, and closes the eras that are then empty. It passes over an
-- era that an open transaction has written to. The dead rows stay behind, where no reader looks.
CREATE OR REPLACE FUNCTION tenantfair_close_eras()
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
    SET lock_timeout = '250ms'
AS $tenantfair_close_eras$
DECLARE
    c_table  CONSTANT oid := 'tenantfair_era'::regclass::oid;
    -- Claims wait for this call. The next sweep goes on where it stops.
    c_most   CONSTANT integer := 2048;
    v_era    tenantfair_era;
    v_old    bigint;
    v_rows   tid[];
    v_left   integer := c_most;
BEGIN
    IF NOT tenantfair_may_change_eras() THEN
        RETURN;
    END IF;
    SELECT * INTO v_era FROM tenantfair_era ORDER BY newest DESC LIMIT 1;
    FOREACH v_old IN ARRAY coalesce(v_era.open[2:], '{}') LOOP
        CONTINUE WHEN v_old = 0
            OR v_old::text = current_setting('tenantfair.era_' || c_table::text, true)
            OR NOT pg_try_advisory_xact_lock(c_table::integer, (v_old % 2147483648)::integer);
        -- The lock of tenantfair_lock_policy: a claim must not park rows that are being moved.
        PERFORM pg_advisory_xact_lock(8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint);

        -- A bulk of timers goes to era 0 once, and is not carried from era to era until it is due.
        v_rows := ARRAY (
            SELECT ctid FROM tenantfair_alarm WHERE era = v_old AND due_at > statement_timestamp() + interval '1 minute'
            ORDER BY due_at DESC LIMIT c_most
        );
        IF pg_catalog.cardinality(v_rows) = c_most THEN
            UPDATE tenantfair_alarm SET era = 0 WHERE ctid = ANY (v_rows);
            EXIT;
        END IF;

        v_rows := ARRAY (SELECT ctid FROM tenantfair_nudge WHERE era = v_old AND pg_catalog.num_nulls(era) = 0 LIMIT v_left);
        UPDATE tenantfair_nudge SET era = v_era.newest WHERE ctid = ANY (v_rows);
        v_left := v_left - pg_catalog.cardinality(v_rows);
        v_rows := ARRAY (
            SELECT ctid FROM tenantfair_alarm WHERE era = v_old AND due_at IS NOT NULL
            UNION ALL
            SELECT ctid FROM tenantfair_alarm WHERE era = v_old AND claimed_at IS NOT NULL AND due_at IS NULL
            LIMIT v_left
        );
        UPDATE tenantfair_alarm SET era = v_era.newest WHERE ctid = ANY (v_rows);
        v_left := v_left - pg_catalog.cardinality(v_rows);
        EXIT WHEN v_left = 0;
        v_era.open := pg_catalog.array_remove(v_era.open, v_old);
    END LOOP;
    UPDATE tenantfair_era SET open = v_era.open, carried = carried + c_most - v_left
    WHERE newest = v_era.newest AND (v_left < c_most OR pg_catalog.cardinality(open) > pg_catalog.cardinality(v_era.open));
EXCEPTION WHEN lock_not_available THEN
    -- The next sweep tries again.
    RETURN;
END
$tenantfair_close_eras$;
