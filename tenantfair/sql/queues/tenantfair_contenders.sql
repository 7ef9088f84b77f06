-- One row for each of p_sets in which a tenant or group waits, with its live claims: in all of the request's queues, in
-- that set, and in those without a limit. Of the tenants that have none, only the first p_most are listed.
--
-- It starts from the claimed runs, so its cost follows the busy threads and not the waiting tenants.
CREATE OR REPLACE FUNCTION tenantfair_contenders(
    p_sets text[], p_most integer, p_request tenantfair_request, p_policy tenantfair_policy
)
    RETURNS TABLE (
        ring_position bigint, set_name text, weight integer, lent_at timestamptz, running integer, in_set integer,
        in_unlimited integer
    )
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_contenders$
DECLARE
    c_queues CONSTANT text[] := ARRAY (
        SELECT name FROM unnest(coalesce(p_request.queues, tenantfair_nudged_queues('[]'))) AS name
        WHERE CASE WHEN p_policy.queue_limits ? name THEN name ELSE '' END = ANY (p_sets)
    );
BEGIN
    RETURN QUERY
    WITH busy AS (
        SELECT turn.ring_position, array_agg(live.set_name) AS sets
        FROM (
            SELECT run.scope_key, array_agg(CASE WHEN p_policy.queue_limits ? run.queue_name THEN run.queue_name ELSE '' END::text)
            FROM (
                (
                    SELECT run.scope_key, run.queue_name::text FROM tenantfair_run AS run
                    WHERE run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
                    ORDER BY run.scope_key, run.claimed_at
                )
                UNION ALL
                SELECT scope_key, queue_name FROM tenantfair_place
            ) AS run
            WHERE (run.queue_name = ANY (p_request.queues)) IS NOT FALSE
            GROUP BY run.scope_key
        ) AS tenant (scope_key, sets)
        CROSS JOIN LATERAL (SELECT * FROM tenantfair_turn_of(tenant.scope_key) OFFSET 0) AS turn
        CROSS JOIN unnest(tenant.sets) AS live (set_name)
        GROUP BY turn.ring_position
    ),
    idle AS (
        SELECT ring.ring_position, '{}'::text[] FROM tenantfair_ring(0, tenantfair_lap_end(), c_queues) AS ring
        WHERE ring.ring_position NOT IN (SELECT busy.ring_position FROM busy)
        LIMIT p_most
    )
    SELECT
        own.ring_position, waits.name, part.weight::integer, part.lent_at, cardinality(own.sets),
        cardinality(array_positions(own.sets, waits.name)), cardinality(array_positions(own.sets, ''))
    FROM (TABLE busy UNION ALL TABLE idle) AS own
    CROSS JOIN LATERAL (SELECT DISTINCT * FROM tenantfair_waits_in(own.ring_position, p_sets, p_request.queues, p_policy.queue_limits, NULL)) AS waits
    CROSS JOIN LATERAL (
        SELECT part.weight, part.lent_at FROM tenantfair_partition AS part
        WHERE part.scope_key = (SELECT scheduled.scope_key FROM tenantfair_schedule AS scheduled WHERE scheduled.ring_position = own.ring_position)
        LIMIT 1
    ) AS part;
END
$tenantfair_contenders$;
