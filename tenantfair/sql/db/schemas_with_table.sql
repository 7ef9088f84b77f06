-- The schemas in which this role may read a table of this name. Only those that Django has migrated count, so that a
-- copy of the table elsewhere is left alone.
SELECT namespace.nspname
FROM pg_class AS relation
JOIN pg_namespace AS namespace ON namespace.oid = relation.relnamespace
WHERE relation.relname = %(table)s::name
    AND has_schema_privilege(namespace.oid, 'USAGE')
    AND has_table_privilege(relation.oid, 'SELECT')
    AND EXISTS (SELECT FROM pg_class WHERE relname = 'django_migrations' AND relnamespace = namespace.oid)
