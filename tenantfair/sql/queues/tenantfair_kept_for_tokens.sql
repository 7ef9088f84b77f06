-- How many of p_lendable threads are not lent, so that a borrower can use its turn at a rate: one for each such queue.
--
-- A token that finds only the reserve free goes to a tenant below its share. A lone tenant cannot lose it that way, and
-- a token that is over a minute away is not worth an idle thread.
CREATE OR REPLACE FUNCTION tenantfair_kept_for_tokens(p_lendable integer, p_request tenantfair_request, p_policy tenantfair_policy)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_kept_for_tokens$
DECLARE
    v_queue text;
    v_kept  integer := 0;
BEGIN
    IF NOT p_policy.queue_limits @? '$.*.rate_micros' THEN
        RETURN 0;
    END IF;
    FOR v_queue IN
        SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable)
        WHERE room = 0 AND opens_at <= p_request.now + interval '1 minute' AND NOT p_policy.paused_queues ? name
    LOOP
        CONTINUE WHEN NOT EXISTS (SELECT FROM tenantfair_ring(0, tenantfair_lap_end(), ARRAY[v_queue]) OFFSET 1);
        v_kept := v_kept + (tenantfair_scarce_borrowers(v_queue, p_lendable - v_kept, p_request, p_policy)).has_taker::integer;
    END LOOP;
    RETURN v_kept;
END
$tenantfair_kept_for_tokens$;
