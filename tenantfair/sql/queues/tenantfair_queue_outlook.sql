-- What the limit of a queue allows at p_now, for callers outside the claim. A queue without a limit has no row.
--
-- `opens_at` is in the past if there is room: the time of the token, or of the last finish under a cap. A tenant can
-- wait long for its turn, so only the time since then may count as a stall.
CREATE OR REPLACE FUNCTION tenantfair_queue_outlook(p_queue text, p_now timestamptz)
    RETURNS TABLE (opens_at timestamptz, reason text, cap integer, running integer)
    LANGUAGE plpgsql
    STABLE
    ROWS 1
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_queue_outlook$
DECLARE
    c_latest_finishes CONSTANT integer := 256;
BEGIN
    RETURN QUERY
    SELECT
        greatest(own.opens_at, CASE WHEN own.running < own.cap THEN (
            SELECT latest.finished_at
            FROM (
                SELECT finished_at, queue_name FROM tenantfair_run WHERE finished_at <= p_now
                ORDER BY finished_at DESC LIMIT c_latest_finishes
            ) AS latest
            WHERE latest.queue_name = p_queue
            LIMIT 1
        ) END),
        own.reason, own.cap, own.running
    FROM tenantfair_policy AS policy
    CROSS JOIN tenantfair_queue_allowance(
        p_queue, policy, p_now, tenantfair_cutoff(policy.lease_recovery, p_now - make_interval(secs => policy.lease_seconds))
    ) AS own
    WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair' AND policy.queue_limits ? p_queue;
END
$tenantfair_queue_outlook$;
