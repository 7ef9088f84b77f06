-- The positions in (p_after, p_until] that have a nudge for one of p_queues (null: for any), in order.
--
-- Each step is one lookup, in one era and queue. It ends before the best position so far, so a walk does not read the
-- same dead entries again. The arguments are carried in the row, because inlining would evaluate them at every step.
CREATE OR REPLACE FUNCTION tenantfair_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_nudged$
    WITH RECURSIVE walk (after, step, best, until, eras, queues) AS (
        SELECT p_after, 0, NULL::bigint, p_until, p_eras, p_queues || ''::text
        UNION ALL
        SELECT
            CASE WHEN is_last THEN found.best ELSE after END,
            CASE WHEN is_last THEN 0 ELSE step + 1 END,
            CASE WHEN NOT is_last THEN found.best END,
            until, eras, queues
        FROM walk
        CROSS JOIN LATERAL (
            SELECT coalesce(CASE
                WHEN p_queues IS NULL THEN (
                    SELECT ring_position FROM tenantfair_nudge
                    WHERE era = eras[1 + step] AND num_nulls(era) = 0
                        AND ring_position > after AND ring_position <= coalesce(walk.best - 1, until)
                    ORDER BY ring_position LIMIT 1
                )
                ELSE (
                    SELECT ring_position FROM tenantfair_nudge
                    WHERE era = eras[1 + step / cardinality(queues)] AND queue_name = queues[1 + mod(step, cardinality(queues))]
                        AND ring_position > after AND ring_position <= coalesce(walk.best - 1, until)
                    ORDER BY ring_position LIMIT 1
                )
            END, walk.best)
            OFFSET 0
        ) AS found (best)
        CROSS JOIN LATERAL (
            SELECT (found.best = after + 1 OR step + 1 >= cardinality(eras) * cardinality(queues)) IS TRUE
        ) AS lookup (is_last)
        WHERE after < until
    )
    SELECT after FROM walk WHERE step = 0 AND after > p_after
$tenantfair_nudged$;
