-- The sets of a claim: each limited queue, and under the name '' all others. The one served longest ago is first.
--
-- A limit is scarce if it allows no more starts than there are threads to lend. A bucket that has overflowed shows that
-- threads were scarcer.
CREATE OR REPLACE FUNCTION tenantfair_sets(p_request tenantfair_request, p_policy tenantfair_policy, p_lendable integer)
    RETURNS TABLE (name text, queues text[], key text, room integer, opens_at timestamptz, is_scarce boolean)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_sets$
BEGIN
    RETURN QUERY
    SELECT
        own.name, turns.queues, named.key, allowed.room, allowed.opens_at,
        allowed.room <= p_lendable AND (
            allowed.room = allowed.cap - allowed.running
            OR own.limits ? 'rate_micros' AND NOT p_policy.queue_buckets ? own.name
            OR p_request.now < allowed.opens_at
                + (own.limits -> 'rate_micros')::bigint * interval '1 microsecond' * coalesce((own.limits -> 'burst')::integer, 1)
        ) IS TRUE
    FROM jsonb_each(p_policy.queue_limits || '{"": {}}') AS own (name, limits)
    CROSS JOIN tenantfair_turn_set(own.name, p_request.queues, p_policy) AS turns (queues)
    CROSS JOIN LATERAL (SELECT jsonb_build_array(false, turns.queues)::text) AS named (key)
    CROSS JOIN tenantfair_queue_allowance(own.name, p_policy, p_request.now, p_request.expired_before) AS allowed
    WHERE (own.name = '' OR own.name = ANY (p_request.queues)) IS NOT FALSE AND turns.queues IS DISTINCT FROM '{}'
    ORDER BY
        array_position(ARRAY (SELECT jsonb_array_elements_text(p_policy.queue_order)), named.key) NULLS FIRST,
        nullif(own.name, '') COLLATE "C";
END
$tenantfair_sets$;

-- A row of tenantfair_sets. `queues` are those of tenantfair_turn_set, and `key` is the set's entry in `queue_order`.
CREATE TYPE tenantfair_set AS (name text, queues text[], key text, room integer, opens_at timestamptz, is_scarce boolean);
