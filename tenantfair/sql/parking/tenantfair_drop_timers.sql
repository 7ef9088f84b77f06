-- Deletes the needless timers that are due, as tenantfair_drop_nudges does nudges. It passes over needed ones for as
-- long as most are needless.
CREATE OR REPLACE FUNCTION tenantfair_drop_timers(p_now timestamptz)
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_drop_timers$
DECLARE
    v_row      record;
    v_needless tid[] := '{}';
    v_needed   integer := 0;
BEGIN
    FOR v_row IN
        SELECT alarm.ctid, is_needless FROM tenantfair_alarm AS alarm, tenantfair_needless(ring_position, scope_key)
        WHERE era = ANY (tenantfair_eras()) AND due_at > 'epoch' AND due_at <= p_now ORDER BY era, due_at LIMIT 8192
    LOOP
        IF v_row.is_needless THEN
            v_needless := v_needless || v_row.ctid;
        ELSE
            v_needed := v_needed + 1;
            EXIT WHEN v_needed > 8 + cardinality(v_needless);
        END IF;
    END LOOP;
    DELETE FROM tenantfair_alarm WHERE ctid = ANY (v_needless);
END
$tenantfair_drop_timers$;
