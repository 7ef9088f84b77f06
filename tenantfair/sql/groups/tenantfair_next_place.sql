-- The next place after (p_turn, p_scope) for the claims of p_queues. Without p_has_room, queued work is passed over.
CREATE OR REPLACE FUNCTION tenantfair_next_place(
    p_parent text, p_queues text[], p_has_room boolean, p_turn bigint, p_scope text
)
    RETURNS TABLE (turn bigint, scope_key text)
    LANGUAGE sql
    STABLE
AS $tenantfair_next_place$
    SELECT entry.*
    FROM tenantfair_lines(p_parent) AS head
    CROSS JOIN LATERAL (
        SELECT entry.turn, entry.scope_key FROM tenantfair_roster AS entry
        WHERE entry.group_key = p_parent AND entry.line = head.line AND entry.is_queued = head.is_queued
            AND entry.queue_name = head.queue_name AND (entry.turn, entry.scope_key) > (p_turn, p_scope)
        ORDER BY entry.turn, entry.scope_key LIMIT 1
    ) AS entry
    WHERE tenantfair_line_serves(head, p_queues) AND (p_has_room OR NOT head.is_queued)
        AND coalesce(head.queue_name = '' OR head.queue_name = ANY (p_queues), NOT tenantfair_queue_limits() ? head.queue_name)
    ORDER BY entry.turn, entry.scope_key
    LIMIT 1
$tenantfair_next_place$;
