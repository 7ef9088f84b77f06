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
    SELECT pg_catalog.hash_array_extended(entry.queue_sets, entry.is_for_rest::integer::bigint), entry.*
    FROM (
        SELECT ARRAY[queue_set], false, turn FROM own
        UNION ALL
        SELECT ARRAY (SELECT queue_set FROM own), true, p_member.joined_turn
    ) AS entry (queue_sets, is_for_rest, turn)
$tenantfair_places$;
