-- The run that stands for a tenant: the one that has been due longest; if none is due, one that is running, scheduled,
-- waiting or poisoned, in this order. Null if the tenant has no unfinished run.
--
-- Each branch reads the first entry of one partial index. A scope that is given as a range keeps the plan on that index.
CREATE OR REPLACE FUNCTION tenantfair_longest_waiting(p_scope text, p_now timestamptz)
    RETURNS uuid
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_longest_waiting$
DECLARE
    c_lease CONSTANT interval := (SELECT make_interval(secs => lease_seconds) FROM tenantfair_policy WHERE id = 1);
BEGIN
    RETURN (
        SELECT head.run_id
        FROM (
            (
                SELECT run_id, CASE WHEN wake_at <= p_now THEN 1 ELSE 3 END, wake_at FROM tenantfair_run
                WHERE scope_key = p_scope AND wake_at IS NOT NULL AND tenant_admitted_at IS NULL
                ORDER BY wake_at, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, CASE WHEN wake_at <= p_now THEN 1 ELSE 3 END, wake_at FROM tenantfair_run
                WHERE scope_key = p_scope AND wake_at IS NOT NULL AND tenant_admitted_at IS NOT NULL
                ORDER BY wake_at, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, CASE WHEN claimed_at + c_lease < p_now THEN 1 ELSE 2 END, claimed_at + c_lease
                FROM tenantfair_run
                WHERE scope_key = p_scope AND claim_token IS NOT NULL
                ORDER BY claimed_at, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, 4, NULL FROM tenantfair_run
                WHERE scope_key BETWEEN p_scope AND p_scope AND status = 'waiting'
                ORDER BY scope_key, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, 5, NULL FROM tenantfair_run
                WHERE scope_key BETWEEN p_scope AND p_scope AND poisoned_at IS NOT NULL
                ORDER BY scope_key, id LIMIT 1
            )
        ) AS head (run_id, rank, due_at)
        ORDER BY head.rank, head.due_at
        LIMIT 1
    );
END
$tenantfair_longest_waiting$;
