-- Gives new runs the time of their key's last run if that is later than theirs, because the clock was set back. Their
-- ids then put them behind it.
CREATE OR REPLACE FUNCTION tenantfair_keep_order(p_scope_key text, p_key text, p_enqueued_at timestamptz, p_ids bigint[])
    RETURNS void
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_keep_order$
DECLARE
    c_last CONSTANT timestamptz := greatest(
        (
            SELECT enqueued_at FROM tenantfair_run
            WHERE scope_key = p_scope_key AND serial_key = p_key AND finished_at IS NULL
            ORDER BY key_held_since DESC, enqueued_at DESC LIMIT 1
        ),
        -- The holder counts too, because an interrupt or an operator's retry puts it back in line.
        (
            SELECT enqueued_at FROM tenantfair_run
            WHERE scope_key = p_scope_key AND serial_key = p_key AND finished_at IS NULL AND key_held_since IS NOT NULL
            ORDER BY key_held_since DESC LIMIT 1
        )
    );
BEGIN
    IF c_last > p_enqueued_at THEN
        UPDATE tenantfair_run SET enqueued_at = c_last WHERE id = ANY (p_ids);
    END IF;
END
$tenantfair_keep_order$;
