-- Locks the partitions of the next p_limit positions in (p_after, p_until]: of borrowers, or of all the others.
-- A borrower has at least as many live claims as its weight; there are none unless slots are shared.
CREATE OR REPLACE FUNCTION tenantfair_scan(
    p_after bigint, p_until bigint, p_limit integer, p_borrowers boolean, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
AS $tenantfair_scan$
DECLARE
    v_queues text[] := p_request.queues;
BEGIN
    IF v_queues IS NULL AND tenantfair_queue_limits() <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues(tenantfair_queue_limits());
    END IF;
    RETURN ARRAY (
        SELECT ROW(
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at, part.is_untidy
        )::tenantfair_visit
        FROM tenantfair_ring(p_after, p_until, v_queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS place ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE WHEN p_share = 'slots' THEN tenantfair_running(scope_key, p_request) END AS running,
                -- Nudges pile up on a tenant that always has work, so a visit that finds 64 parks it.
                EXISTS (
                    SELECT FROM tenantfair_nudge AS nudge
                    WHERE nudge.ring_position > 0 AND nudge.ring_position = ring.ring_position OFFSET 63
                ) AS is_untidy
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE (coalesce(part.running, 0) >= coalesce(part.weight, 1)) = p_borrowers
        LIMIT p_limit
    );
END
$tenantfair_scan$;
