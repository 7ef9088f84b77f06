-- Moves members to the back of their groups, one after the other, in the order of p_queues alone.
CREATE OR REPLACE FUNCTION tenantfair_rotate(p_members text[], p_queues text[])
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_rotate$
DECLARE
    v_member text;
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
            UPDATE tenantfair_partition
            SET queue_turns = coalesce(queue_turns, '{}')
                || jsonb_build_object(to_jsonb(p_queues)::text, tenantfair_next_turn(group_key))
            WHERE scope_key = v_member;
        END IF;
    END LOOP;
END
$tenantfair_rotate$;

-- A turn behind every member of a group, in every order. The caller holds the parent's lock.
CREATE OR REPLACE FUNCTION tenantfair_next_turn(p_parent text)
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
    SET enable_seqscan = off
    SET enable_sort = off
    SET jit = off
AS $tenantfair_next_turn$
BEGIN
    RETURN 1 + greatest(
        (SELECT member_turn FROM tenantfair_partition WHERE group_key = p_parent ORDER BY member_turn DESC LIMIT 1),
        (
            -- The greatest of a member's turns, spelled as in the index tenantfair_partition_turns.
            SELECT jsonb_path_query_first(queue_turns, '$.* ? (!(@ < $.*))') AS turn FROM tenantfair_partition
            WHERE group_key = p_parent AND queue_turns IS NOT NULL AND queue_turns <> '{}'
            ORDER BY turn DESC LIMIT 1
        )::bigint
    );
END
$tenantfair_next_turn$;
