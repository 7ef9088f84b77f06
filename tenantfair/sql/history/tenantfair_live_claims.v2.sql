-- The live claims of one tenant in the request's queues. For a limited queue's walk on the reserve, whose set begins
-- with '', all queues count: a tenant that has its share elsewhere must not take the reserve through this queue.
CREATE OR REPLACE FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_live_claims$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
        AND (run.queue_name = ANY (p_request.queues) OR p_request.queues[1] = '') IS NOT FALSE
$tenantfair_live_claims$;
