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

-- Whether the claims of p_queues follow the line that a row of the roster is in.
CREATE OR REPLACE FUNCTION tenantfair_line_serves(p_place tenantfair_roster, p_queues text[])
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_line_serves$
    SELECT (coalesce(to_jsonb(p_queues)::text, 'all') = ANY (p_place.queue_sets)) <> p_place.is_for_rest
$tenantfair_line_serves$;
