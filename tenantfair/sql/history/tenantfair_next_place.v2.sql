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
        AND coalesce(head.queue_name = '' OR head.queue_name = ANY (p_queues), NOT tenantfair_queue_limits() ? head.queue_name)
    ORDER BY place.turn, place.scope_key
    LIMIT 1
$tenantfair_next_place$;
