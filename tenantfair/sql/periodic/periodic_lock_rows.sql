-- Locks those of the rows that nobody has written since they were read, or has locked now.
SELECT unchanged.id
FROM unnest(%(id)s::bigint[], %(version)s::text[]) AS wanted (id, version)
CROSS JOIN LATERAL (
    SELECT id
    FROM tenantfair_periodictask
    WHERE id = wanted.id AND xmin::text = wanted.version
    FOR NO KEY UPDATE SKIP LOCKED
) AS unchanged
