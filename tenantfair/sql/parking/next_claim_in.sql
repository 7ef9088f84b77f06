-- The seconds until a claim could be granted something: 0 if at once, null if not before the next write.
SELECT extract(epoch FROM greatest(next.at, next.now) - next.now)::float8
FROM (
    SELECT clock.now, tenantfair_next_claim_at(clock.now, %(queues)s::text[]) AS at
    FROM (SELECT clock_timestamp() AS now) AS clock
    OFFSET 0
) AS next
WHERE next.at IS NOT NULL
