-- Lists the objects in the schema that the search path leads to, one row each, the project's own included. `fault` is
-- null, or says why the object does not work.
--
-- quote_all_identifiers changes the output of quote_ident and format_type, and the search path that is stored with a
-- function. So every spelling of the right path is accepted, and type names are spelled out here.
WITH home AS (
    SELECT
        namespace.oid,
        ARRAY(
            SELECT 'search_path=' || schema.spelling || ', ' || temporary.spelling
            FROM (
                VALUES
                    ('"' || replace(namespace.nspname, '"', '""') || '"'),
                    (CASE WHEN namespace.nspname ~ '^[a-z_][a-z0-9_]*$' THEN namespace.nspname END)
            ) AS schema (spelling)
            CROSS JOIN (VALUES ('pg_temp'), ('"pg_temp"')) AS temporary (spelling)
            WHERE schema.spelling IS NOT NULL
        ) AS pinned_paths
    FROM pg_class AS run
    JOIN pg_namespace AS namespace
        ON namespace.oid = run.relnamespace
    WHERE run.oid = to_regclass('tenantfair_run')
),
ours AS (
    SELECT
        relation.oid,
        relation.relname
    FROM pg_class AS relation
    JOIN home
        ON home.oid = relation.relnamespace
    WHERE relation.relkind = 'r'
        AND starts_with(relation.relname, 'tenantfair_')
)
SELECT
    'column' AS kind,
    ours.relname || '.' || attribute.attname AS name,
    '' AS detail,
    NULL AS fault
FROM pg_attribute AS attribute
JOIN ours
    ON ours.oid = attribute.attrelid
WHERE attribute.attnum > 0
    AND NOT attribute.attisdropped
UNION ALL
SELECT
    'constraint',
    installed.conname,
    '',
    CASE
        WHEN NOT installed.convalidated THEN 'not validated'
        -- An interrupted restore with --disable-triggers leaves even a foreign key's triggers disabled.
        WHEN EXISTS (
            SELECT FROM pg_trigger AS own WHERE own.tgconstraint = installed.oid AND own.tgenabled NOT IN ('O', 'A')
        )
        THEN 'disabled'
    END
FROM pg_constraint AS installed
JOIN ours
    ON ours.oid = installed.conrelid
WHERE installed.contype IN ('c', 'f', 'u')
UNION ALL
SELECT
    'index',
    relation.relname,
    '',
    CASE WHEN NOT installed.indisvalid THEN 'not valid' END
FROM pg_index AS installed
JOIN ours
    ON ours.oid = installed.indrelid
JOIN pg_class AS relation
    ON relation.oid = installed.indexrelid
UNION ALL
SELECT
    'trigger',
    ours.relname || '.' || installed.tgname,
    CASE WHEN installed.tginitdeferred THEN 'deferred' ELSE '' END,
    CASE WHEN installed.tgenabled NOT IN ('O', 'A') THEN 'disabled' END
FROM pg_trigger AS installed
JOIN ours
    ON ours.oid = installed.tgrelid
WHERE NOT installed.tgisinternal
UNION ALL
SELECT
    'function',
    installed.proname,
    (
        SELECT
            coalesce(
                string_agg(
                    CASE
                        WHEN type.typnamespace = 'pg_catalog'::regnamespace
                            OR type.typnamespace = home.oid AND type.typname ~ '^_?tenantfair_'
                            THEN replace(format_type(type.oid, NULL), '"', '')
                        ELSE namespace.nspname || '.' || type.typname
                    END,
                    ', '
                    ORDER BY argument.ordinal
                ),
                ''
            )
        FROM unnest(installed.proargtypes::oid[]) WITH ORDINALITY AS argument (type, ordinal)
        -- LIMIT keeps this a look-up by index. A plain join reads all of pg_type for each function.
        CROSS JOIN LATERAL (SELECT oid, typname, typnamespace FROM pg_type WHERE oid = argument.type LIMIT 1) AS type
        JOIN pg_namespace AS namespace
            ON namespace.oid = type.typnamespace
    ),
    CASE
        WHEN installed.prokind <> 'f' THEN 'not a plain function'
        WHEN installed.prosecdef <> (installed.proname = ANY (%(definers)s::text[]))
        THEN CASE
            WHEN installed.prosecdef THEN 'run with the rights of its owner'
            ELSE 'not run with the rights of its owner'
        END
        WHEN installed.proname = ANY (%(planned)s::text[])
            AND NOT coalesce(
                installed.proconfig
                    @> '{plan_cache_mode=force_generic_plan,enable_seqscan=off,enable_bitmapscan=off}'::text[],
                false
            )
            THEN 'without the settings of its plans'
        -- The others have the search path of the function that calls them.
        WHEN installed.proname = ANY (%(bound)s::text[])
            AND installed.provolatile <> 'i'
            AND NOT coalesce(installed.proconfig && home.pinned_paths, false)
            THEN 'not bound to its schema'
    END
FROM pg_proc AS installed
JOIN home
    ON home.oid = installed.pronamespace
WHERE starts_with(installed.proname, 'tenantfair_')
