-- Which of the borrowers that wait for the scarce limit of p_queue may have one of p_lendable threads for it.
--
-- Their rivals are the tenants that wait only for a thread. A borrower is passed unless the remaining threads can bring
-- every rival up to its load. One of its runs without a limit does not count, or those would keep it at the edge.
-- At a rate none of them counts, since it gets fewer loans instead, and tenants that wait for that rate are no rivals.
CREATE OR REPLACE FUNCTION tenantfair_scarce_borrowers(
    p_queue text, p_lendable integer, p_request tenantfair_request, p_policy tenantfair_policy,
    OUT passed bigint[], OUT has_taker boolean, OUT has_rivals boolean
)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_scarce_borrowers$
DECLARE
    c_open CONSTANT text[] := ARRAY (
        SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable) WHERE room > 0 AND NOT is_scarce AND name <> p_queue
    );
    c_is_rate CONSTANT boolean := (
        SELECT room IS DISTINCT FROM cap - running
        FROM tenantfair_queue_allowance(p_queue, p_policy, p_request.now, p_request.expired_before)
    );
BEGIN
    WITH rival AS MATERIALIZED (
        SELECT weight, running, is_left_out, count(*) AS tenants
        FROM (
            SELECT weight, running, bool_or(in_set = 0) AS is_left_out
            FROM tenantfair_contenders(c_open, p_lendable, p_request, p_policy) AS other
            WHERE NOT c_is_rate OR NOT EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.ring_position > 0 AND nudge.ring_position = other.ring_position AND nudge.queue_name IN (p_queue, '')
                OFFSET 0
            )
            GROUP BY ring_position, weight, running
        ) AS tenant
        GROUP BY weight, running, is_left_out
    ),
    borrower AS (
        SELECT own.ring_position, p_lendable <= (
            -- The threads that would raise each rival to this borrower's load per weight, and at least to its own weight.
            -- A rival with nothing running in its set wins a tie. It may be the borrower itself.
            SELECT coalesce(sum(rival.tenants * greatest(
                0, (load.runs * rival.weight + own.weight - (NOT rival.is_left_out)::integer) / own.weight - rival.running,
                rival.weight - rival.running
            )), 0)
            FROM rival
        ) AS is_passed
        FROM tenantfair_contenders(ARRAY[p_queue], 0, p_request, p_policy) AS own
        CROSS JOIN LATERAL (SELECT own.running - least(own.in_unlimited, CASE WHEN NOT c_is_rate THEN 1 END)) AS load (runs)
        WHERE own.running >= own.weight
    )
    SELECT array_agg(ring_position) FILTER (WHERE is_passed), bool_or(NOT is_passed) IS TRUE, EXISTS (TABLE rival)
    INTO passed, has_taker, has_rivals
    FROM borrower;
END
$tenantfair_scarce_borrowers$;
