-- Ranks p_lendable loans over all sets that have room, and returns each set's part, in the order of p_sets.
--
-- A tenant borrows in the set in which it has the fewest live claims, and the walks of the others pass it.
CREATE OR REPLACE FUNCTION tenantfair_divide_among_sets(
    p_call tenantfair_call, p_sets tenantfair_set[], p_lendable integer, p_spent jsonb
)
    RETURNS TABLE (queue_set tenantfair_set, loans integer, takers tenantfair_visit[], passed bigint[])
    LANGUAGE plpgsql
AS $tenantfair_divide_among_sets$
DECLARE
    c_request CONSTANT tenantfair_request := p_call.request;
    c_limits  CONSTANT jsonb := (p_call.policy).queue_limits;
    -- Null for a set without room.
    c_names   CONSTANT text[] := ARRAY (SELECT CASE WHEN room > 0 THEN name END FROM unnest(p_sets));
    c_plan    CONSTANT tenantfair_plan := tenantfair_rank_loans(ARRAY (
        SELECT own FROM unnest(p_call.borrowers) AS own
        WHERE own.partition IS NOT NULL
            AND EXISTS (SELECT FROM tenantfair_waits_in(own.ring_position, c_names, c_request.queues, c_limits, p_spent) OFFSET 0)
    ), p_lendable, NULL, '{}', c_request);
BEGIN
    RETURN QUERY
    SELECT
        p_sets[chosen.ordinal], sum(c_plan.shares[taker.ordinality])::integer, array_agg(c_plan.visits[taker.ordinality]),
        ARRAY (
            SELECT ring_position FROM unnest(p_call.borrowers)
            WHERE partition IS NOT NULL AND ring_position <> ALL (array_agg(taker.ring_position))
        )
    FROM unnest(c_plan.visits) WITH ORDINALITY AS taker
    CROSS JOIN LATERAL (
        SELECT array_position(c_names, waits.name) AS ordinal
        FROM (SELECT DISTINCT * FROM tenantfair_waits_in(taker.ring_position, c_names, c_request.queues, c_limits, p_spent)) AS waits
        ORDER BY CASE WHEN count(*) OVER () > 1 THEN (
            SELECT count(*) FROM (SELECT taker.scope_key UNION SELECT * FROM tenantfair_holders(taker.scope_key)) AS member
            CROSS JOIN LATERAL (SELECT * FROM tenantfair_live_claims(member.scope_key, c_request) OFFSET 0) AS live
            WHERE waits.name = CASE WHEN c_limits ? live.queue_name THEN live.queue_name ELSE '' END
        ) END, ordinal
        LIMIT 1
    ) AS chosen
    GROUP BY chosen.ordinal
    ORDER BY chosen.ordinal;
END
$tenantfair_divide_among_sets$;
