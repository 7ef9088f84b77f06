-- Those of p_sets in which a position waits, once for each nudge, in a claim for p_queues (null: all). It does not
-- wait in a set for which p_spent lists it.
CREATE OR REPLACE FUNCTION tenantfair_waits_in(p_position bigint, p_sets text[], p_queues text[], p_limits jsonb, p_spent jsonb)
    RETURNS TABLE (name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_waits_in$
    SELECT name FROM tenantfair_nudge AS nudge CROSS JOIN LATERAL (
        SELECT unnest(p_sets) WHERE nudge.queue_name = ''
        UNION ALL
        SELECT CASE WHEN p_limits ? nudge.queue_name THEN nudge.queue_name ELSE '' END
        WHERE nudge.queue_name <> '' AND (nudge.queue_name = ANY (p_queues)) IS NOT FALSE
    ) AS own (name)
    WHERE nudge.ring_position > 0 AND nudge.ring_position = p_position
        AND name = ANY (p_sets) AND (p_spent -> name @> to_jsonb(p_position)) IS NOT TRUE
$tenantfair_waits_in$;
