-- Missing keys, and row security that would hide runs, by kind. schema_shape.sql checks the rest of the
-- schema. A unique index counts when it is valid, covers every row and has the column as its only key.
WITH needed (relation, attribute) AS (
    VALUES
        ('tenantfair_policy', 'id'),
        ('tenantfair_partition', 'scope_key'),
        ('tenantfair_schedule', 'scope_key'),
        ('tenantfair_schedule', 'ring_position'),
        ('tenantfair_cursor', 'queues'),
        ('tenantfair_run', 'id'),
        ('tenantfair_run', 'run_id')
),
broken AS (
    SELECT
        'schema' AS kind,
        'no unique index on ' || needed.relation || '.' || needed.attribute AS example
    FROM needed
    WHERE NOT EXISTS (
        SELECT
        FROM pg_index AS key_index
        JOIN pg_attribute AS attribute
            ON attribute.attrelid = key_index.indrelid
            AND attribute.attnum = key_index.indkey[0]
        WHERE key_index.indrelid = to_regclass(needed.relation)
            AND attribute.attname = needed.attribute
            AND key_index.indnkeyatts = 1
            AND key_index.indisunique
            AND key_index.indisvalid
            AND key_index.indpred IS NULL
    )
    UNION ALL
    SELECT
        'row_security',
        relation.relname
    FROM pg_class AS relation
    WHERE relation.oid IN (
            SELECT to_regclass(needed.relation) FROM needed
            UNION ALL VALUES (to_regclass('tenantfair_nudge')), (to_regclass('tenantfair_alarm')), (to_regclass('tenantfair_roster'))
        )
        AND relation.relrowsecurity
)
SELECT
    kind,
    count(*) AS number,
    array_agg(example ORDER BY example) AS examples
FROM broken
GROUP BY kind
