-- Tenants that wait for a move to finish, and runs that are still here although their tenant has left.
WITH broken (kind, example) AS (
    SELECT 'move_unfinished', quote_literal(scope_key) || ' is moving here from ' || quote_literal(moving_from)
    FROM tenantfair_partition
    WHERE moving_from IS NOT NULL
    UNION ALL
    SELECT
        'left_behind',
        quote_literal(part.scope_key) || ' has moved to ' || quote_literal(part.moved_to)
            || ' and has ' || ring.unfinished_count || ' unfinished runs here'
    FROM tenantfair_partition AS part
    JOIN tenantfair_schedule AS ring USING (scope_key)
    WHERE part.moved_to IS NOT NULL AND (ring.in_ring OR part.move_state ?| ARRAY['batch', 'batches'])
)
SELECT kind, count(*) AS number, (array_agg(example ORDER BY example))[1:%(most)s::integer] AS examples
FROM broken
GROUP BY kind
