-- The live claims behind one turn. For a group the count stops at the greatest weight, where it is surely a borrower.
CREATE OR REPLACE FUNCTION tenantfair_running(p_scope text, p_request tenantfair_request)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_running$
BEGIN
    RETURN CASE
        WHEN (SELECT true FROM tenantfair_partition WHERE group_key = p_scope ORDER BY member_turn DESC LIMIT 1)
            THEN tenantfair_group_running(p_scope, p_request, tenantfair_max_weight())
        ELSE (SELECT count(*) FROM tenantfair_live_claims(p_scope, p_request))
    END;
END
$tenantfair_running$;

-- Counts those of a whole group, up to p_limit.
CREATE OR REPLACE FUNCTION tenantfair_group_running(p_parent text, p_request tenantfair_request, p_limit integer)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_group_running$
BEGIN
    RETURN cardinality(ARRAY (
        SELECT true FROM tenantfair_holders(p_parent) AS member
        CROSS JOIN LATERAL (SELECT FROM tenantfair_live_claims(member.scope_key, p_request) OFFSET 0) AS live
        LIMIT p_limit
    ));
END
$tenantfair_group_running$;

-- The live claims and places of one tenant that count against its share: those in the request's queues, and in the further ones
-- that tenantfair_turn_set lists. The newest come first, because dead entries pile up before the oldest.
CREATE OR REPLACE FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_live_claims$
    SELECT run.queue_name
    FROM (
        (
            SELECT run.queue_name::text FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
            ORDER BY run.claimed_at DESC
        )
        UNION ALL
        SELECT queue_name FROM tenantfair_place WHERE scope_key = p_scope
    ) AS run
    WHERE p_request.queues IS NULL OR p_request.queues && ARRAY[run.queue_name, tenantfair_only_counted(run.queue_name), '']
$tenantfair_live_claims$;
