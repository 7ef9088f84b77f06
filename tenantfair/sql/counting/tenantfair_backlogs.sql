-- Reads the backlogs of tenants that have a quota. Nothing here locks a row that another transaction can see.
--
-- `p_default` is the quota of a tenant without its own, or null. A quota of 2147483647 is none. The entry points run as
-- the owner, so a role that may only enqueue needs no rights on the partitions and the counts.

-- Returns a row for each of the scopes that has a quota, or that `has_left` this database and may have one on the other.
-- `unfinished` includes this transaction's own writes. `other` is the other database of a tenant that moves or has left.
-- `shipped` of the unfinished runs are in the open `shipment`. `receipts` names the last shipments that have arrived here.
CREATE OR REPLACE FUNCTION tenantfair_backlogs(p_scope_keys text[], p_default integer)
    RETURNS TABLE (
        scope text, quota integer, unfinished bigint, other text, has_left boolean,
        shipment text, shipped bigint, receipts jsonb
    )
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_backlogs$
DECLARE
    v_shipment jsonb;
BEGIN
    IF NOT (
        tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT'::text)
        OR tenantfair_caller_may('tenantfair_partition'::regclass, 'SELECT'::text)
    ) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    FOREACH scope IN ARRAY p_scope_keys LOOP
        SELECT
            max_backlog,
            coalesce(moved_to, moving_from, move_state ->> 'held_on'::text),
            moved_to IS NOT NULL,
            move_state -> 'batch'::text,
            jsonb_path_query_array(move_state, '$.received.*.batch'::jsonpath)
        INTO quota, other, has_left, v_shipment, receipts
        FROM tenantfair_partition
        WHERE scope_key = scope;
        quota := coalesce(quota, p_default, 2147483647);
        CONTINUE WHEN quota = 2147483647 AND has_left IS NOT TRUE;
        shipment := v_shipment ->> 'id'::text;
        shipped := 0;
        IF shipment IS NOT NULL THEN
            SELECT count(*) FILTER (WHERE finished_at IS NULL) INTO shipped FROM tenantfair_run
            WHERE id = ANY (ARRAY(
                SELECT jsonb_array_elements_text(coalesce(v_shipment -> 'runs'::text, v_shipment -> 'members'::text))::bigint
            ));
        END IF;
        SELECT unfinished_count INTO unfinished FROM tenantfair_schedule WHERE scope_key = scope;
        unfinished := coalesce(unfinished, 0) + tenantfair_own_delta(scope);
        RETURN NEXT;
    END LOOP;
END
$tenantfair_backlogs$;

-- Returns what this transaction has added to a scope's count since its last fold. It reads back to the last note that
-- has a total and gives the newest one its own, so a transaction that asks after each enqueue reads each note once.
CREATE OR REPLACE FUNCTION tenantfair_own_delta(p_scope_key text)
    RETURNS bigint
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_own_delta$
DECLARE
    c_xid CONSTANT xid8 := pg_current_xact_id_if_assigned();
    v_note   record;
    v_newest bigint;
    v_before bigint := 9223372036854775807;
    v_total  bigint := 0;
BEGIN
    IF c_xid IS NULL THEN
        RETURN 0;
    END IF;
    -- One at a time, because a FOR loop fetches ten.
    LOOP
        SELECT place, delta, total INTO v_note FROM tenantfair_pending
        WHERE xid = c_xid AND scope_key = p_scope_key AND place < v_before
        ORDER BY place DESC LIMIT 1;
        EXIT WHEN NOT FOUND;
        v_before := v_note.place;
        v_total := v_total + coalesce(v_note.total, v_note.delta);
        EXIT WHEN v_note.total IS NOT NULL;
        v_newest := coalesce(v_newest, v_note.place);
    END LOOP;
    IF v_newest IS NOT NULL THEN
        UPDATE tenantfair_pending SET total = v_total WHERE xid = c_xid AND scope_key = p_scope_key AND place = v_newest;
    END IF;
    RETURN v_total;
END
$tenantfair_own_delta$;
