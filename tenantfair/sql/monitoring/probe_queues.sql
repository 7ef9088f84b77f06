-- Tenants that are likely to wait long in each of the given queues, whatever waits in the others.
WITH RECURSIVE
lane AS (
    SELECT era, queue_name FROM unnest(tenantfair_eras()) AS era CROSS JOIN unnest(%(queues)s::text[]) AS queue_name
),
-- Both ends of each queue's nudges. These skip the tenants that a limit has parked.
lowest (era, queue_name, ring_position, scope_key, ordinal) AS (
    SELECT era, queue_name, 0::bigint, NULL::text COLLATE "C", 0 FROM lane
    UNION ALL
    SELECT lowest.era, lowest.queue_name, next.ring_position, next.scope_key, lowest.ordinal + 1
    FROM lowest
    CROSS JOIN LATERAL (
        SELECT ring_position, scope_key FROM tenantfair_nudge
        WHERE era = lowest.era AND queue_name = lowest.queue_name AND ring_position > lowest.ring_position
        ORDER BY ring_position LIMIT 1
    ) AS next
    WHERE lowest.ordinal < %(tenants)s
),
highest (era, queue_name, ring_position, scope_key, ordinal) AS (
    SELECT era, queue_name, 9223372036854775807, NULL::text COLLATE "C", 0 FROM lane
    UNION ALL
    SELECT highest.era, highest.queue_name, next.ring_position, next.scope_key, highest.ordinal + 1
    FROM highest
    CROSS JOIN LATERAL (
        SELECT ring_position, scope_key FROM tenantfair_nudge
        WHERE era = highest.era AND queue_name = highest.queue_name AND ring_position < highest.ring_position
        ORDER BY ring_position DESC LIMIT 1
    ) AS next
    WHERE highest.ordinal < %(tenants)s
),
-- The runs that passed a queue's target last. A scheduled run or a group's member may have no nudge of its own.
passed AS (
    SELECT run.scope_key, row_number() OVER (PARTITION BY run.queue_name ORDER BY min(run.wake_at)) AS ordinal
    FROM (
        SELECT age, array_agg(queue_name) AS queues
        FROM unnest(%(queues)s::text[], %(targets)s::interval[]) AS given (queue_name, age)
        WHERE age IS NOT NULL
        GROUP BY age
    ) AS target
    CROSS JOIN LATERAL (
        SELECT scope_key, queue_name, wake_at FROM tenantfair_run
        WHERE status = 'running' AND wake_at < statement_timestamp() - target.age
        ORDER BY wake_at DESC LIMIT %(runs)s
    ) AS run
    WHERE run.queue_name = ANY (target.queues)
    GROUP BY run.queue_name, run.scope_key
)
SELECT scope_key
FROM (
    SELECT scope_key, ordinal FROM lowest UNION ALL SELECT scope_key, ordinal FROM highest UNION ALL SELECT * FROM passed
) AS probed
WHERE ordinal BETWEEN 1 AND %(tenants)s
GROUP BY scope_key
ORDER BY min(ordinal)
LIMIT %(limit)s
