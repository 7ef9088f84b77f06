-- Admitted runs that can start again: given back and due, or claimed before the cutoff. They hold a slot and need
-- no token, so only a pause stops them. Each class comes in index order, so that its oldest need no sort.
CREATE OR REPLACE FUNCTION tenantfair_restartable(p_scope text, p_now timestamptz, p_expired_before timestamptz)
    RETURNS TABLE (
        id bigint, version tid, queue_name text, work_class text, eligible_at timestamptz, claim_attempts integer
    )
    LANGUAGE sql
    STABLE
AS $tenantfair_restartable$
    (
        SELECT run.id, run.ctid, run.queue_name, 'admitted_ready', run.wake_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.wake_at <= p_now
        ORDER BY run.wake_at, run.id
    )
    UNION ALL
    (
        SELECT run.id, run.ctid, run.queue_name, 'expired', run.claimed_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.claim_token IS NOT NULL
            AND run.claimed_at < p_expired_before
        ORDER BY run.claimed_at, run.id
    )
$tenantfair_restartable$;
