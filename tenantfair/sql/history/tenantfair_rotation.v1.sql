-- The order of a group's members. Each set of queues has its own: with a shared order, a member that the workers of
-- one queue serve all the time would always be last for the workers of another.
--
-- The order for all queues is member_turn, which has an index. The order for a set is its entry in queue_turns, whose
-- key is the set as JSON. A member without an entry stands where it joined.

-- The members with unfinished runs, in the order in which a claim for p_queues (null: all) serves them.
CREATE OR REPLACE FUNCTION tenantfair_rotation(p_parent text, p_queues text[])
    RETURNS TABLE (scope_key text)
    LANGUAGE sql
    STABLE
AS $tenantfair_rotation$
    (
        SELECT member.scope_key FROM tenantfair_members(p_parent) AS member
        WHERE p_queues IS NULL
        ORDER BY member.member_turn, member.scope_key
    )
    UNION ALL
    (
        SELECT member.scope_key FROM tenantfair_members(p_parent) AS member
        WHERE p_queues IS NOT NULL
        ORDER BY coalesce((member.queue_turns -> to_jsonb(p_queues)::text)::bigint, member.joined_turn), member.scope_key
    )
$tenantfair_rotation$;

-- A turn behind every member of a group, in every order. The caller holds the parent's lock.
CREATE OR REPLACE FUNCTION tenantfair_next_turn(p_parent text)
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_turn$
BEGIN
    RETURN 1 + (
        SELECT max(greatest(member.member_turn, (SELECT max(turn.value::bigint) FROM jsonb_each(member.queue_turns) AS turn)))
        FROM tenantfair_partition AS member
        WHERE member.group_key = p_parent
    );
END
$tenantfair_next_turn$;

-- Moves members to the back of their groups, one after the other, in the order of p_queues alone.
CREATE OR REPLACE FUNCTION tenantfair_rotate(p_members text[], p_queues text[])
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_rotate$
DECLARE
    v_member text;
    v_parent text;
    v_turn   bigint;
BEGIN
    FOREACH v_member IN ARRAY p_members LOOP
        IF p_queues IS NULL THEN
            UPDATE tenantfair_partition AS member
            SET member_turn = 1 + (
                SELECT last.member_turn FROM tenantfair_partition AS last
                WHERE last.group_key = member.group_key ORDER BY last.member_turn DESC LIMIT 1
            )
            WHERE member.scope_key = v_member;
        ELSE
            -- The members of a group follow one another, so the group is read once.
            SELECT group_key, CASE group_key WHEN v_parent THEN v_turn + 1 ELSE tenantfair_next_turn(group_key) END
            INTO v_parent, v_turn
            FROM tenantfair_partition WHERE scope_key = v_member;
            UPDATE tenantfair_partition
            SET queue_turns = coalesce(queue_turns, '{}') || jsonb_build_object(to_jsonb(p_queues)::text, v_turn)
            WHERE scope_key = v_member;
        END IF;
    END LOOP;
END
$tenantfair_rotate$;
