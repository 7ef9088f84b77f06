-- How many runs of a limited queue may start now, for all tenants together. `running` is counted only under a cap.
--
-- The limit protects something outside the database. So unlike a tenant's cap, this one counts live leases and not
-- admitted runs, and a run that starts again needs a slot and a token like any other.
CREATE OR REPLACE FUNCTION tenantfair_queue_allowance(
    p_queue text, p_policy tenantfair_policy, p_now timestamptz, p_expired_before timestamptz,
    OUT room integer, OUT opens_at timestamptz, OUT reason text, OUT cap integer, OUT running integer
)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_allowance$
DECLARE
    c_limit CONSTANT jsonb := p_policy.queue_limits -> p_queue;
BEGIN
    cap := (c_limit -> 'cap')::integer;
    IF cap IS NOT NULL THEN
        -- The order is that of the index of claimed runs, which has about one entry for each busy thread.
        running := cardinality(ARRAY (
            SELECT true FROM tenantfair_run AS run
            WHERE run.claim_token IS NOT NULL AND run.claimed_at >= p_expired_before AND run.queue_name = p_queue
            ORDER BY run.scope_key, run.claimed_at
        )) + (SELECT count(*) FROM tenantfair_place WHERE queue_name = p_queue);
    END IF;
    SELECT * INTO room, opens_at, reason
    FROM tenantfair_allowance(
        false, cap - least(running, cap), (c_limit -> 'rate_micros')::bigint, coalesce((c_limit -> 'burst')::integer, 1),
        (p_policy.queue_buckets ->> p_queue)::timestamptz, p_now
    );
END
$tenantfair_queue_allowance$;
