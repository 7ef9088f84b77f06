-- The keys to look at again, in batches of one tenant. Every tenant's first batch comes before any second one.
SELECT scope_key, array_agg(serial_key)
FROM (
    SELECT scope_key, serial_key, (row_number() OVER (PARTITION BY scope_key) - 1) / %(size)s::integer AS round
    FROM tenantfair_handovers()
    WHERE not_before <= coalesce(%(now)s::timestamptz, statement_timestamp())
    GROUP BY scope_key, serial_key
) AS due
GROUP BY round, scope_key
ORDER BY round, scope_key
