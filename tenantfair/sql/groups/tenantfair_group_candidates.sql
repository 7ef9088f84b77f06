-- The candidates of a group: one of each member in rotation, then a second of each, and so on. A member whose runs
-- are locked does not count against the share.
--
-- A visit is cut short when it has found nothing at 64 places, or has left timers that are due. Candidates without a
-- run say so. They also move the members that had nothing to the back, or those could keep all others waiting.
CREATE OR REPLACE FUNCTION tenantfair_group_candidates(
    p_parent tenantfair_partition, p_policy tenantfair_policy, p_request tenantfair_request, p_share integer
)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE plpgsql
AS $tenantfair_group_candidates$
DECLARE
    c_most   CONSTANT integer := 64;
    c_is_cut CONSTANT boolean := tenantfair_wake_members(p_parent, c_most + p_share, p_policy, p_request);
    c_room   CONSTANT integer := (tenantfair_group_admission(p_parent, p_policy, p_request.now)).room;
    v_turn   bigint := -1;
    v_scope  text := '';
    v_member record;
    v_tried  text[] := '{}';
    v_spent  text[] := '{}';
    v_passed tid[] := '{}';
    v_empty  integer := 0;
    v_own    tenantfair_candidate[];
    v_all    tenantfair_candidate[];
    v_found  integer := 0;
    v_missed integer := 0;
BEGIN
    IF p_parent.paused THEN
        RETURN;
    END IF;
    WHILE v_found < p_share AND v_empty < c_most LOOP
        SELECT * INTO v_turn, v_scope
        FROM tenantfair_next_place(p_parent.scope_key, p_request.queues, c_room > 0, v_turn, v_scope);
        EXIT WHEN NOT FOUND;
        CONTINUE WHEN v_scope = ANY (v_tried);
        -- The lock and the count are two statements: the count needs a snapshot taken after the lock.
        -- step: lock_member
        SELECT member AS tenant, member.ctid AS partition INTO v_member FROM tenantfair_partition AS member
        WHERE member.scope_key = v_scope FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND AND EXISTS (SELECT FROM tenantfair_partition WHERE scope_key = v_scope);
        IF ((v_member.tenant).group_key = p_parent.scope_key
            AND tenantfair_member_turn(v_member.tenant, p_request.queues) <= v_turn) IS NOT TRUE
        THEN
            -- The place is outdated. If the member has a later one, this loop comes to it.
            PERFORM tenantfair_refresh(p_parent.scope_key, ARRAY[v_scope], p_policy, p_request);
            v_empty := v_empty + 1;
            CONTINUE;
        END IF;
        v_tried := v_tried || v_scope;
        v_own := ARRAY (
            SELECT candidate FROM tenantfair_tenant_candidates(
                v_member.tenant, v_member.partition, p_policy, p_request, p_share, least(p_share, c_room)
            ) AS candidate
        );
        IF cardinality(v_own) = 0 THEN
            v_spent := v_spent || v_scope;
            v_passed := v_passed || v_member.partition;
            v_empty := v_empty + 1;
        ELSIF tenantfair_lock_one(v_own) THEN
            v_all := v_all || v_own;
            v_found := v_found + 1;
        ELSE
            -- One candidate records the miss and moves the member to the back.
            v_all := v_all || v_own[1];
            v_missed := v_missed + 1;
        END IF;
    END LOOP;
    RETURN QUERY
    SELECT id, version, partition, work_class, eligible_at, is_poison, c_room
    FROM unnest(v_all) WITH ORDINALITY
    ORDER BY row_number() OVER (PARTITION BY partition ORDER BY ordinality), ordinality
    LIMIT p_share + 8 + v_missed;
    IF v_spent <> '{}' THEN
        PERFORM tenantfair_refresh(p_parent.scope_key, v_spent, p_policy, p_request);
    END IF;
    IF v_empty = c_most OR c_is_cut THEN
        RETURN QUERY
        SELECT (ROW(NULL, NULL, partition, 'passed', NULL, NULL, NULL)::tenantfair_candidate).*
        FROM unnest(CASE v_empty WHEN c_most THEN v_passed END || NULL::tid) AS partition;
    END IF;
END
$tenantfair_group_candidates$;

-- Locks the first of a member's candidates that tenantfair_make_picks could grant, and returns whether there is one.
CREATE OR REPLACE FUNCTION tenantfair_lock_one(p_candidates tenantfair_candidate[])
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_lock_one$
DECLARE
    v_run        tenantfair_candidate;
    v_is_blocked boolean := false;
BEGIN
    FOREACH v_run IN ARRAY p_candidates LOOP
        CONTINUE WHEN v_is_blocked AND v_run.work_class = 'queued_ready';
        IF v_run.version = (SELECT ctid FROM tenantfair_run WHERE id = v_run.id FOR NO KEY UPDATE SKIP LOCKED) THEN
            RETURN true;
        END IF;
        v_is_blocked := v_is_blocked OR v_run.work_class = 'queued_ready';
    END LOOP;
    RETURN false;
END
$tenantfair_lock_one$;
