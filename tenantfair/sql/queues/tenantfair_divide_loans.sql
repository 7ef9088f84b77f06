-- Divides p_lendable loans among the sets that have room, by the order of tenantfair_plan_loans over all of them.
--
-- A tenant borrows in the set in which it has the fewest live claims, and the walks of the others pass it. p_spent lists
-- by set the positions that this call has found with nothing to start there.
CREATE OR REPLACE FUNCTION tenantfair_divide_loans(
    p_lendable integer, p_spent jsonb, p_request tenantfair_request, p_policy tenantfair_policy
)
    RETURNS TABLE (set_name text, loans integer, takers bigint[], passed bigint[])
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_divide_loans$
DECLARE
    c_open CONSTANT text[] := ARRAY (SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable) WHERE room > 0);
BEGIN
    RETURN QUERY
    WITH waiting AS (
        SELECT * FROM tenantfair_contenders(c_open, 0, p_request, p_policy) WHERE running >= weight
    ),
    borrower AS (
        SELECT DISTINCT ON (ring_position) * FROM waiting
        WHERE (p_spent -> waiting.set_name @> to_jsonb(ring_position)) IS NOT TRUE
        ORDER BY ring_position, in_set, array_position(c_open, waiting.set_name)
    ),
    part AS (
        SELECT loan.set_name, count(*)::integer AS loans, array_agg(DISTINCT ring_position) AS takers
        FROM (
            SELECT borrower.* FROM borrower CROSS JOIN generate_series(0, p_lendable - 1) AS earlier
            ORDER BY (running + earlier)::float8 / weight, lent_at NULLS FIRST, ring_position
            LIMIT p_lendable
        ) AS loan
        GROUP BY loan.set_name
    )
    SELECT part.*, ARRAY (SELECT ring_position FROM waiting WHERE ring_position <> ALL (part.takers)) FROM part;
END
$tenantfair_divide_loans$;
