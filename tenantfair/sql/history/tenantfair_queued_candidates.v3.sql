-- The head of a tenant's queue, as far as the tenant may admit runs and p_share goes. One run more is read, so that
-- a tenant with nothing left is parked at once and not at its next visit.
CREATE OR REPLACE FUNCTION tenantfair_queued_candidates(
    p_tenant tenantfair_partition, p_partition tid, p_policy tenantfair_policy, p_request tenantfair_request,
    p_share integer
)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE sql
    STABLE
AS $tenantfair_queued_candidates$
    SELECT head.id, head.version, p_partition, 'queued_ready', head.eligible_at, head.is_poison, cardinality(queue.heads)
    FROM tenantfair_admissible_head(p_tenant, p_policy, p_request, p_share + 1, '-infinity') AS queue
    CROSS JOIN unnest(queue.heads[:p_share]) AS head
$tenantfair_queued_candidates$;
