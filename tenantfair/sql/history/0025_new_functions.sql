-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_are_tidy(p_borrowers tenantfair_visit[])
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_are_tidy$
DECLARE
    c_eras CONSTANT bigint[] := tenantfair_eras();
BEGIN
    -- A walk that passes over some borrowers has not read them all.
    RETURN coalesce(current_setting('tenantfair.passed', true), '') = '' AND NOT EXISTS (
        SELECT FROM unnest(p_borrowers) AS borrower
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY (c_eras) AND num_nulls(era) = 0 AND ring_position = borrower.ring_position
                LIMIT 64
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE borrower.partition IS NULL OR cardinality(named.scopes) = 64 OR borrower.scope_key <> ANY (named.scopes)
    );
END
$tenantfair_are_tidy$;

CREATE OR REPLACE FUNCTION tenantfair_is_borrower(p_running integer, p_weight integer)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_is_borrower$
    SELECT (p_running >= p_weight) IS TRUE
$tenantfair_is_borrower$;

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
        CONTINUE WHEN (v_borrowers[i]).running <> 256;
        -- The count of a group has stopped here. The rest matters only if another borrower can get as far.
        v_borrower := v_borrowers[i];
        IF (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_borrower.scope_key) IS NOT NULL AND EXISTS (
            SELECT FROM unnest(v_borrowers) AS other
            WHERE other.ring_position <> ALL (p_excluded || v_borrower.ring_position)
                AND (other.running + p_demand) * v_borrower.weight > 256 * other.weight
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
        SELECT start.borrower, count(*)::integer AS share, min(start.place) AS first
        FROM (
            SELECT
                borrower.ordinality AS borrower,
                row_number() OVER (
                    ORDER BY (borrower.running + earlier)::float8 / borrower.weight,
                        borrower.lent_at NULLS FIRST, borrower.ring_position
                ) AS place
            FROM unnest(v_borrowers) WITH ORDINALITY AS borrower
            CROSS JOIN generate_series(0, p_demand - 1) AS earlier
            WHERE borrower.ring_position <> ALL (p_excluded)
        ) AS start
        WHERE start.place <= p_demand
        GROUP BY start.borrower
        ORDER BY first
        LIMIT p_limit
    ) AS loan;
    RETURN v_plan;
END
$tenantfair_rank_loans$;

CREATE OR REPLACE FUNCTION tenantfair_without_borrowers(p_visits tenantfair_visit[])
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_without_borrowers$
DECLARE
    v_visit  tenantfair_visit;
    v_others tenantfair_visit[] := '{}';
BEGIN
    FOREACH v_visit IN ARRAY p_visits LOOP
        CONTINUE WHEN tenantfair_is_borrower(v_visit.running, v_visit.weight);
        v_others := v_others || v_visit;
    END LOOP;
    RETURN v_others;
END
$tenantfair_without_borrowers$;
