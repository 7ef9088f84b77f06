-- The tenants that may have runs to start, for a domain that has too many tenants to measure them all. Each source
-- names about `tenants` of them at most, and is current without a worker.
WITH RECURSIVE
open (era) AS (SELECT unnest(tenantfair_eras())),
-- Each step takes one more tenant of each queue, so that a flood in one queue hides no other. A nudge for '' is for
-- any queue, and null stands for the nudges of all queues.
nudged (era, queue_name, ring_position, scope_key) AS (
    SELECT era, name, 0::bigint, NULL::text COLLATE "C"
    FROM open CROSS JOIN unnest(%(queues)s::text[] || ARRAY['', NULL]) AS name
    UNION ALL
    SELECT nudged.era, nudged.queue_name, next.ring_position, next.scope_key
    FROM nudged
    CROSS JOIN LATERAL (
        (
            SELECT ring_position, scope_key FROM tenantfair_nudge
            WHERE era = nudged.era AND queue_name = nudged.queue_name AND ring_position > nudged.ring_position
            ORDER BY ring_position LIMIT 1
        )
        UNION ALL
        (
            SELECT ring_position, scope_key FROM tenantfair_nudge
            WHERE nudged.queue_name IS NULL
                AND era = nudged.era AND num_nulls(era) = 0 AND ring_position > nudged.ring_position
            ORDER BY ring_position LIMIT 1
        )
    ) AS next
),
named AS (
    -- Most tenants come twice: for their own queue, and for all queues.
    (SELECT scope_key FROM nudged WHERE scope_key IS NOT NULL LIMIT 2 * %(tenants)s)
    UNION (
        SELECT scope_key
        FROM tenantfair_due_alarms(statement_timestamp() + %(soon)s, (SELECT tenantfair_expired_before()), %(tenants)s / 3)
    )
    -- A tenant at its cap is parked, and may have due runs in another queue.
    UNION (
        SELECT scope_key FROM tenantfair_run WHERE claim_token IS NOT NULL ORDER BY scope_key, claimed_at LIMIT %(tenants)s
    )
),
-- A parent's nudge stands for all members of its group.
members AS (
    SELECT ranked.scope_key
    FROM (
        SELECT DISTINCT (SELECT group_key FROM tenantfair_partition WHERE scope_key = named.scope_key) FROM named
    ) AS parent (scope_key)
    CROSS JOIN LATERAL (
        SELECT scope_key, row_number() OVER (ROWS CURRENT ROW) AS number
        FROM (
            SELECT scope_key FROM tenantfair_roster WHERE group_key = parent.scope_key AND line IS NOT NULL
            ORDER BY line, is_queued, queue_name, turn LIMIT %(tenants)s / 3
        ) AS first
    ) AS ranked
    ORDER BY ranked.number LIMIT %(tenants)s
)
SELECT scope_key FROM named UNION SELECT scope_key FROM members
