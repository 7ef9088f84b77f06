-- The roster parks the members of a group, as nudges and alarms park its position, so that no claim reads them all.
--
-- The rule: in every snapshot, a member whose own limits let work start has a place in line or a timer that is due,
-- and one with admitted runs has a row that says so. The group's limits are applied when the roster is read.
-- A write that nudges a member also enlists it, and a claim refreshes the members that it has looked at.

-- Does what tenantfair_enlist_for does, for all queues.
CREATE OR REPLACE FUNCTION tenantfair_enlist(p_scope text, p_due_at timestamptz DEFAULT NULL)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_enlist$
BEGIN
    RETURN tenantfair_enlist_for(p_scope, '[""]'::jsonb, p_due_at);
END
$tenantfair_enlist$;

-- Puts a member in line for the queues of tenantfair_with_queue, or sets a timer if all its new work is due later. It
-- does nothing for other tenants.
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
        SELECT c_member.group_key, p_scope, NOT v_holds, jsonb_array_elements_text(p_queues), entry.*
        FROM tenantfair_places(c_member) AS entry;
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

-- Whether a tenant has runs that count against a cap or a share.
CREATE OR REPLACE FUNCTION tenantfair_holds_slots(p_scope text)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_holds_slots$
BEGIN
    RETURN coalesce(
        (SELECT true FROM tenantfair_run WHERE scope_key = p_scope AND claim_token IS NOT NULL ORDER BY claimed_at LIMIT 1),
        (SELECT true FROM tenantfair_restartable(p_scope, 'infinity', '-infinity') LIMIT 1),
        EXISTS (SELECT FROM tenantfair_place WHERE scope_key = p_scope)
    );
END
$tenantfair_holds_slots$;
