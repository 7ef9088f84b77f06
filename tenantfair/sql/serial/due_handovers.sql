-- The keys to look at again, for each tenant that is not `known`.
SELECT scope_key, array_agg(DISTINCT serial_key)
FROM tenantfair_handovers()
WHERE not_before <= coalesce(%(now)s::timestamptz, statement_timestamp()) AND scope_key <> ALL (%(known)s::text[])
GROUP BY scope_key
ORDER BY scope_key
