-- The positions that a call parks before it lends, because it may never visit a borrower: those with too many nudges, and
-- those with a nudge for a tenant that now takes its turn elsewhere and may be below its share.
CREATE OR REPLACE FUNCTION tenantfair_untidy_positions()
    RETURNS bigint[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_untidy_positions$
BEGIN
    RETURN ARRAY (
        SELECT ring.ring_position
        -- Both have a nudge for all queues (tenantfair_nudge_turn), which is what an empty set of queues sees.
        FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') AS ring
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(era) = 0 AND ring_position = ring.ring_position
                LIMIT tenantfair_untidy_nudges()
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE cardinality(named.scopes) = tenantfair_untidy_nudges() OR EXISTS (
            SELECT FROM (
                SELECT named.scopes[1]
                UNION ALL
                -- Without a group they all name one tenant, and nothing needs sorting.
                SELECT * FROM (SELECT DISTINCT unnest(named.scopes) OFFSET 0) AS member WHERE named.scopes[1] <> ANY (named.scopes)
                OFFSET 0
            ) AS tenant (scope_key)
            WHERE ring.ring_position <> (SELECT turn.ring_position FROM tenantfair_turn_of(tenant.scope_key) AS turn)
        )
    );
END
$tenantfair_untidy_positions$;

-- Whether tenantfair_untidy_positions would surely find nothing, if p_borrowers are the whole walk. That is so if each
-- has few nudges, all its own. It reads only those nudges.
CREATE OR REPLACE FUNCTION tenantfair_are_tidy(p_borrowers tenantfair_visit[])
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_are_tidy$
DECLARE
    c_eras CONSTANT bigint[] := tenantfair_eras();
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM unnest(p_borrowers) AS borrower
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY (c_eras) AND num_nulls(era) = 0 AND ring_position = borrower.ring_position
                LIMIT tenantfair_untidy_nudges()
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE borrower.partition IS NULL OR cardinality(named.scopes) = tenantfair_untidy_nudges() OR borrower.scope_key <> ANY (named.scopes)
    );
END
$tenantfair_are_tidy$;
