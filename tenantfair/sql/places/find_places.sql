-- The places of one tenant or of one group, or else of all tenants. With a queue, only those in that.
SELECT place.scope_key, place.run_id
FROM tenantfair_place AS place
WHERE (place.scope_key = %(scope_key)s::text) IS NOT FALSE AND (place.queue_name = %(queue)s::text) IS NOT FALSE
    AND (%(parent)s::text IS NULL OR (SELECT group_key FROM tenantfair_partition WHERE scope_key = place.scope_key) = %(parent)s)
ORDER BY place.run_id
