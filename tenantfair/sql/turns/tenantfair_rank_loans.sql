-- Plans p_demand loans for at most p_limit of the borrowers. Loans do not move the cursor.
--
-- Each further start goes to the borrower with the fewest live claims per weight, and among equals to the one whose
-- last loan is the oldest.
CREATE OR REPLACE FUNCTION tenantfair_rank_loans(
    p_borrowers tenantfair_visit[], p_demand integer, p_limit integer, p_excluded bigint[], p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_rank_loans$
DECLARE
    v_borrowers tenantfair_visit[] := p_borrowers;
    v_borrower  tenantfair_visit;
    v_plan      tenantfair_plan;
BEGIN
    FOR i IN 1..cardinality(v_borrowers) LOOP
        CONTINUE WHEN (v_borrowers[i]).running <> tenantfair_max_weight();
        -- The count of a group has stopped here. The rest matters only if another borrower can get as far.
        v_borrower := v_borrowers[i];
        IF (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_borrower.scope_key) IS NOT NULL AND EXISTS (
            SELECT FROM unnest(v_borrowers) AS other
            WHERE other.ring_position <> ALL (p_excluded || v_borrower.ring_position)
                AND (other.running + p_demand) * v_borrower.weight > tenantfair_max_weight() * other.weight
        ) THEN
            v_borrower.running := tenantfair_group_running(v_borrower.scope_key, p_request, NULL);
            v_borrowers[i] := v_borrower;
        END IF;
    END LOOP;
    SELECT
        coalesce(array_agg(v_borrowers[loan.borrower] ORDER BY loan.first), '{}'),
        array_agg(loan.share ORDER BY loan.first),
        true
    INTO v_plan.visits, v_plan.shares, v_plan.is_loan
    FROM (
        SELECT start.borrower, count(*)::integer AS share, min(start.ordinal) AS first
        FROM (
            SELECT
                borrower.ordinality AS borrower,
                row_number() OVER (
                    ORDER BY (borrower.running + earlier)::float8 / borrower.weight,
                        borrower.lent_at NULLS FIRST, borrower.ring_position
                ) AS ordinal
            FROM unnest(v_borrowers) WITH ORDINALITY AS borrower
            CROSS JOIN generate_series(0, p_demand - 1) AS earlier
            WHERE borrower.ring_position <> ALL (p_excluded)
        ) AS start
        WHERE start.ordinal <= p_demand
        GROUP BY start.borrower
        ORDER BY first
        LIMIT p_limit
    ) AS loan;
    RETURN v_plan;
END
$tenantfair_rank_loans$;
