-- The work of one tenant as a claim would judge it at p_now, with a pause of the domain and the limits of queues. For a
-- parent it is the work of the whole group, unless p_own_work is set. This is the entry for callers outside the claim.
CREATE OR REPLACE FUNCTION tenantfair_outlook(p_scope text, p_now timestamptz, p_own_work boolean DEFAULT false)
    RETURNS TABLE (is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text)
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_outlook$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_parent CONSTANT tenantfair_partition := (
        SELECT parent FROM tenantfair_partition AS parent
        WHERE parent.scope_key = (
            SELECT group_key FROM tenantfair_partition WHERE scope_key = p_scope AND (p_own_work OR group_key <> p_scope)
        )
    );
BEGIN
    RETURN QUERY
    SELECT
        work.is_queued, work.queue_name, work.due_at,
        CASE WHEN c_policy.paused THEN 'infinity' ELSE greatest(work.ready_at, shared.opens_at) END,
        CASE WHEN c_policy.paused THEN 'paused' ELSE coalesce(work.reason, shared.reason) END
    FROM (
        SELECT * FROM tenantfair_work(p_scope, c_policy, p_now, c_cutoff) WHERE c_parent.scope_key IS NULL
        UNION ALL
        SELECT * FROM tenantfair_work_in_group(c_parent, ARRAY[p_scope], c_policy, p_now, c_cutoff)
        WHERE c_parent.scope_key IS NOT NULL
    ) AS work
    LEFT JOIN LATERAL (
        SELECT * FROM tenantfair_queue_outlook(work.queue_name, p_now) WHERE c_policy.queue_limits ? work.queue_name OFFSET 0
    ) AS shared ON true
    WHERE work.claimed_at IS NULL;
END
$tenantfair_outlook$;
