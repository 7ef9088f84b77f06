-- The order of a group's members. Each set of queues has its own: with a shared order, a member that the workers of
-- one queue serve all the time would always be last for the workers of another.
--
-- The order for all queues is member_turn. The order for a set is its entry in queue_turns, whose key is the set as
-- JSON. A member without an entry stands where it joined. The roster has an index of each order, called a line.

-- Where a member stands for the claims of p_queues (null: all).
CREATE OR REPLACE FUNCTION tenantfair_member_turn(p_member tenantfair_partition, p_queues text[])
    RETURNS bigint
    LANGUAGE sql
    STABLE
AS $tenantfair_member_turn$
    SELECT CASE
        WHEN p_queues IS NULL THEN p_member.member_turn
        ELSE coalesce((p_member.queue_turns -> to_jsonb(p_queues)::text)::bigint, p_member.joined_turn)
    END
$tenantfair_member_turn$;

-- A member's places in line: one for all queues, one for each set that has served it, and one for the rest of the sets,
-- known or not. Members that the same sets have served share that last line, so no claim has to skip any of them.
CREATE OR REPLACE FUNCTION tenantfair_places(p_member tenantfair_partition)
    RETURNS TABLE (line bigint, queue_sets text[], is_for_rest boolean, turn bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_places$
    WITH own (queue_set, turn) AS (
        SELECT 'all', p_member.member_turn
        UNION ALL
        SELECT key, value::bigint FROM jsonb_each(p_member.queue_turns)
    )
    SELECT pg_catalog.hash_array_extended(place.queue_sets, place.is_for_rest::integer::bigint), place.*
    FROM (
        SELECT ARRAY[queue_set], false, turn FROM own
        UNION ALL
        SELECT ARRAY (SELECT queue_set FROM own), true, p_member.joined_turn
    ) AS place (queue_sets, is_for_rest, turn)
$tenantfair_places$;

-- Whether the claims of p_queues follow the line that a row of the roster is in.
CREATE OR REPLACE FUNCTION tenantfair_line_serves(p_place tenantfair_roster, p_queues text[])
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_line_serves$
    SELECT (coalesce(to_jsonb(p_queues)::text, 'all') = ANY (p_place.queue_sets)) <> p_place.is_for_rest
$tenantfair_line_serves$;

-- The first row of each of a group's lines, for each queue and for queued and admitted work.
CREATE OR REPLACE FUNCTION tenantfair_lines(p_parent text)
    RETURNS SETOF tenantfair_roster
    LANGUAGE sql
    STABLE
AS $tenantfair_lines$
    WITH RECURSIVE head AS (
        (
            SELECT * FROM tenantfair_roster WHERE group_key = p_parent AND line IS NOT NULL
            ORDER BY line, is_queued, queue_name, turn LIMIT 1
        )
        UNION ALL
        SELECT next.*
        FROM head
        CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_roster
            WHERE group_key = p_parent AND line IS NOT NULL
                AND (line, is_queued, queue_name) > (head.line, head.is_queued, head.queue_name)
            ORDER BY line, is_queued, queue_name, turn LIMIT 1
        ) AS next
    )
    SELECT * FROM head
$tenantfair_lines$;

-- The next place after (p_turn, p_scope) for the claims of p_queues. Without p_has_room, queued work is passed over.
CREATE OR REPLACE FUNCTION tenantfair_next_place(
    p_parent text, p_queues text[], p_has_room boolean, p_turn bigint, p_scope text
)
    RETURNS TABLE (turn bigint, scope_key text)
    LANGUAGE sql
    STABLE
AS $tenantfair_next_place$
    SELECT place.*
    FROM tenantfair_lines(p_parent) AS head
    CROSS JOIN LATERAL (
        SELECT place.turn, place.scope_key FROM tenantfair_roster AS place
        WHERE place.group_key = p_parent AND place.line = head.line AND place.is_queued = head.is_queued
            AND place.queue_name = head.queue_name AND (place.turn, place.scope_key) > (p_turn, p_scope)
        ORDER BY place.turn, place.scope_key LIMIT 1
    ) AS place
    WHERE tenantfair_line_serves(head, p_queues) AND (p_has_room OR NOT head.is_queued)
        AND (head.queue_name = '' OR head.queue_name = ANY (p_queues)) IS NOT FALSE
    ORDER BY place.turn, place.scope_key
    LIMIT 1
$tenantfair_next_place$;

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
