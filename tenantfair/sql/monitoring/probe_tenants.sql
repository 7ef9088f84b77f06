-- Tenants that are likely to wait longest or to run most, from the ends of indexes that are current without a worker.
WITH RECURSIVE
open (era) AS (SELECT unnest(tenantfair_eras())),
-- A tenant with a nudge may have work that can start, so these steps skip the tenants that a limit has parked.
-- They start at the lowest position, and at the cursor, where the tenants have been without a turn longest.
ahead (era, ring_position, scope_key, steps) AS (
    SELECT era, start, NULL::text COLLATE "C", 0
    FROM (SELECT 0::bigint UNION SELECT scan_ring_position FROM tenantfair_policy) AS starts (start) CROSS JOIN open
    UNION ALL
    SELECT ahead.era, next.ring_position, next.scope_key, ahead.steps + 1
    FROM ahead
    CROSS JOIN LATERAL (
        SELECT ring_position, scope_key FROM tenantfair_nudge
        WHERE era = ahead.era AND num_nulls(era) = 0 AND ring_position > ahead.ring_position ORDER BY ring_position LIMIT 1
    ) AS next
    WHERE ahead.steps < %(tenants)s
),
-- The newest tenants have the highest positions.
newest (era, ring_position, scope_key, steps) AS (
    SELECT era, 9223372036854775807, NULL::text COLLATE "C", 0 FROM open
    UNION ALL
    SELECT newest.era, next.ring_position, next.scope_key, newest.steps + 1
    FROM newest
    CROSS JOIN LATERAL (
        SELECT ring_position, scope_key FROM tenantfair_nudge
        WHERE era = newest.era AND num_nulls(era) = 0 AND ring_position < newest.ring_position
        ORDER BY ring_position DESC LIMIT 1
    ) AS next
    WHERE newest.steps < %(tenants)s
),
-- One tenant of each queue, which finds a queue that no worker serves.
queues (era, queue_name, scope_key, steps) AS (
    SELECT era, '', NULL::text COLLATE "C", 0 FROM open
    UNION ALL
    SELECT queues.era, next.queue_name, next.scope_key, queues.steps + 1
    FROM queues
    CROSS JOIN LATERAL (
        SELECT queue_name, scope_key FROM tenantfair_nudge
        WHERE era = queues.era AND queue_name > queues.queue_name ORDER BY queue_name, ring_position LIMIT 1
    ) AS next
    WHERE queues.steps < %(tenants)s
),
oldest_due AS (
    SELECT scope_key, wake_at FROM tenantfair_run WHERE status = 'running' AND wake_at <= statement_timestamp()
    ORDER BY wake_at LIMIT %(runs)s
),
claimed AS (
    SELECT scope_key FROM tenantfair_run WHERE claim_token IS NOT NULL ORDER BY scope_key, claimed_at LIMIT %(runs)s
)
SELECT scope_key
FROM (
    SELECT scope_key FROM ahead
    UNION SELECT scope_key FROM newest
    UNION SELECT scope_key FROM queues
    UNION (SELECT scope_key FROM oldest_due GROUP BY scope_key ORDER BY min(wake_at) LIMIT %(leaders)s)
    UNION (SELECT scope_key FROM claimed GROUP BY scope_key ORDER BY count(*) DESC LIMIT %(leaders)s)
    UNION (
        SELECT scope_key FROM tenantfair_run WHERE status = 'running' AND wake_at <= statement_timestamp()
        ORDER BY wake_at DESC LIMIT %(tenants)s
    )
    UNION SELECT scope_key FROM open CROSS JOIN LATERAL (
        SELECT scope_key FROM tenantfair_alarm WHERE era = open.era AND due_at <= statement_timestamp()
        ORDER BY due_at LIMIT %(tenants)s
    ) AS alarm
) AS probed
WHERE scope_key IS NOT NULL
