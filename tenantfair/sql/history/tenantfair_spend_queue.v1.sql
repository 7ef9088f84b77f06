-- The buckets of the limited queues after p_runs of p_queue were leased. A run whose task will not be called costs no
-- token: it is poisoned or past its expiry, or its task is paused.
CREATE OR REPLACE FUNCTION tenantfair_spend_queue(p_queue text, p_runs uuid[], p_policy tenantfair_policy, p_now timestamptz)
    RETURNS jsonb
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_spend_queue$
DECLARE
    v_bucket tenantfair_partition;
BEGIN
    v_bucket.rate_micros := (p_policy.queue_limits -> p_queue -> 'rate_micros')::bigint;
    IF v_bucket.rate_micros IS NULL THEN
        RETURN p_policy.queue_buckets;
    END IF;
    v_bucket.burst := (p_policy.queue_limits -> p_queue -> 'burst')::integer;
    v_bucket.bucket_empty_at := (p_policy.queue_buckets ->> p_queue)::timestamptz;
    RETURN p_policy.queue_buckets || jsonb_build_object(p_queue, tenantfair_spend(v_bucket, NULL, p_now, (
        SELECT count(*) FILTER (
            WHERE claim_token IS NOT NULL AND (started_at >= expires_at) IS NOT TRUE AND NOT p_policy.paused_tasks ? task_path
        )
        FROM tenantfair_run WHERE run_id = ANY (p_runs)
    )));
END
$tenantfair_spend_queue$;
