-- The tenants from `start` on that have a due row, in order. Each takes one search of tenantfair_periodic_turn,
-- however many rows it has. The time is in a subquery, so that statistics cannot favour the other index.
WITH RECURSIVE due (tenant) AS (
    (
        SELECT tenant
        FROM tenantfair_periodictask
        WHERE enabled AND tenant >= %(start)s AND check_at <= (SELECT %(now)s::timestamptz)
        ORDER BY tenant, check_at
        LIMIT 1
    )
    UNION ALL
    SELECT following.tenant
    FROM due
    CROSS JOIN LATERAL (
        SELECT tenant
        FROM tenantfair_periodictask
        WHERE enabled AND tenant > due.tenant AND check_at <= (SELECT %(now)s::timestamptz)
        ORDER BY tenant, check_at
        LIMIT 1
    ) AS following
)
SELECT tenant FROM due LIMIT %(limit)s
