-- The next tenants from `first` on whose runs can expire, each with whether one is late. A tenant costs one lookup,
-- however many runs it has.

WITH RECURSIVE tenant AS (
    (
        SELECT scope_key, expires_at FROM tenantfair_run
        WHERE scope_key >= %(first)s::text AND expires_at IS NOT NULL AND started_at IS NULL AND finished_at IS NULL
        ORDER BY scope_key, expires_at
        LIMIT 1
    )
    UNION ALL
    SELECT next.*
    FROM tenant
    CROSS JOIN LATERAL (
        SELECT scope_key, expires_at FROM tenantfair_run
        WHERE scope_key > tenant.scope_key AND expires_at IS NOT NULL AND started_at IS NULL AND finished_at IS NULL
        ORDER BY scope_key, expires_at
        LIMIT 1
    ) AS next
)
SELECT scope_key, expires_at <= coalesce(%(now)s::timestamptz, statement_timestamp())
FROM tenant
LIMIT %(limit)s::integer
