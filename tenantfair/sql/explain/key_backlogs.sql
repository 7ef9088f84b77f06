-- The runs that wait for a serial key, by tenant and queue. The tenants that use keys share the `runs` rows that
-- are read, and each gets at least `least`.
--
-- No index has only these runs. Waits for signals may fill the start of one index, and holders of keys that of the
-- other, so the second is read if the first is cut short.
WITH tenant AS MATERIALIZED (
    SELECT wanted.scope_key, greatest(%(least)s, %(runs)s / count(*) OVER ()) AS depth
    FROM unnest(%(scope_keys)s::text[]) AS wanted (scope_key)
    WHERE (
        SELECT true FROM tenantfair_run
        WHERE scope_key = wanted.scope_key AND serial_key IS NOT NULL AND finished_at IS NULL
        ORDER BY serial_key LIMIT 1
    )
)
SELECT tenant.scope_key, backlog.*
FROM tenant
CROSS JOIN LATERAL (
    WITH
    waiting AS MATERIALIZED (
        SELECT id, queue_name, enqueued_at, started_at, updated_at, serial_key IS NOT NULL AND key_held_since IS NULL AS is_behind
        FROM tenantfair_run
        WHERE scope_key BETWEEN tenant.scope_key AND tenant.scope_key AND status = 'waiting'
        ORDER BY scope_key, id LIMIT tenant.depth
    ),
    keyed AS MATERIALIZED (
        SELECT id, queue_name, enqueued_at, started_at, updated_at, key_held_since IS NULL AS is_behind
        FROM tenantfair_run
        WHERE scope_key = tenant.scope_key AND serial_key IS NOT NULL AND finished_at IS NULL
            AND (SELECT count(*) FROM waiting) = tenant.depth
        ORDER BY serial_key LIMIT tenant.depth
    )
    SELECT
        queue_name,
        count(*),
        (SELECT count(*) FROM keyed) < tenant.depth AS is_exact,
        -- A failed run that someone has retried waits only since then.
        min(CASE WHEN started_at IS NULL THEN enqueued_at ELSE updated_at END) AS since
    FROM (SELECT * FROM waiting WHERE is_behind UNION SELECT * FROM keyed WHERE is_behind) AS run
    GROUP BY queue_name
) AS backlog
