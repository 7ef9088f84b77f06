-- The live claims of one tenant that count against its share: those in the request's queues, and in the further ones
-- that tenantfair_turn_set lists. The newest come first, because dead entries pile up before the oldest.
CREATE OR REPLACE FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_live_claims$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
        AND (p_request.queues IS NULL OR p_request.queues && ARRAY[run.queue_name::text, E'\t' || run.queue_name, ''])
    ORDER BY run.claimed_at DESC
$tenantfair_live_claims$;
