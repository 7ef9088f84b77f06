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
