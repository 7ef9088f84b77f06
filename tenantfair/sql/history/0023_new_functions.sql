-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_enlist_for(p_scope text, p_queues jsonb, p_due_at timestamptz)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_enlist_for$
DECLARE
    c_member CONSTANT tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope);
    v_holds  boolean;
BEGIN
    IF c_member.group_key IS NULL THEN
        RETURN false;
    END IF;
    -- Without admitted runs all its work is queued, so a group without room need not look at it.
    v_holds := tenantfair_holds_slots(p_scope);
    IF p_due_at IS NULL THEN
        IF NOT p_queues ? ''::text THEN
            -- As in tenantfair_needs_tidying: any claim refreshes a member that has a place for all queues.
            IF current_setting('transaction_isolation') = 'serializable'::text OR EXISTS (
                SELECT FROM tenantfair_roster
                WHERE group_key = c_member.group_key AND scope_key = p_scope AND pg_catalog.num_nulls(scope_key) = 0
                OFFSET 7
            ) THEN
                p_queues := '[""]';
                PERFORM tenantfair_nudge_turn(ring_position, p_scope, p_queues) FROM tenantfair_turn_of(p_scope);
            END IF;
        END IF;
        INSERT INTO tenantfair_roster (group_key, scope_key, is_queued, queue_name, line, queue_sets, is_for_rest, turn)
        SELECT c_member.group_key, p_scope, NOT v_holds, jsonb_array_elements_text(p_queues), place.*
        FROM tenantfair_places(c_member) AS place;
    ELSE
        INSERT INTO tenantfair_roster (group_key, scope_key, is_queued, due_at, ready_at)
        VALUES (c_member.group_key, p_scope, NOT v_holds, p_due_at, p_due_at);
    END IF;
    IF v_holds THEN
        INSERT INTO tenantfair_roster (group_key, scope_key, holds_slots)
        SELECT c_member.group_key, p_scope, true
        WHERE NOT EXISTS (
            SELECT FROM tenantfair_roster WHERE group_key = c_member.group_key AND scope_key = p_scope AND holds_slots
        );
    END IF;
    RETURN true;
END
$tenantfair_enlist_for$;

CREATE OR REPLACE FUNCTION tenantfair_needs_tidying(p_position bigint)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET enable_bitmapscan = off
AS $tenantfair_needs_tidying$
BEGIN
    IF current_setting('transaction_isolation') = 'serializable'::text THEN
        -- To read the nudges would make the commits of different tenants conflict.
        RETURN true;
    END IF;
    RETURN EXISTS (
        SELECT FROM tenantfair_nudge
        WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND pg_catalog.num_nulls(era) = 0 AND ring_position = p_position
        OFFSET 62
    );
END
$tenantfair_needs_tidying$;

CREATE OR REPLACE FUNCTION tenantfair_nudge_turn(p_position bigint, p_scope text, p_queues jsonb)
    RETURNS void
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_nudge_turn$
BEGIN
    IF NOT p_queues ? ''::text THEN
        IF tenantfair_needs_tidying(p_position) OR EXISTS (
            SELECT FROM tenantfair_roster
            WHERE group_key = (SELECT scope_key FROM tenantfair_schedule WHERE ring_position = p_position) AND holds_slots
        ) THEN
            p_queues := '[""]';
        END IF;
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
    SELECT p_position, p_scope, jsonb_array_elements_text(p_queues);
END
$tenantfair_nudge_turn$;

CREATE OR REPLACE FUNCTION tenantfair_with_queue(p_queues jsonb, p_queue text)
    RETURNS jsonb
    LANGUAGE sql
    STABLE
AS $tenantfair_with_queue$
    SELECT CASE
        WHEN p_queues ? ''::text OR p_queues ? p_queue THEN p_queues
        WHEN p_queue IS NULL OR octet_length(p_queue) > 1024 OR jsonb_array_length(p_queues) >= 16 THEN '[""]'::jsonb
        ELSE coalesce(p_queues, '[]'::jsonb) || pg_catalog.to_jsonb(p_queue)
    END
$tenantfair_with_queue$;
