-- Returns those of a tenant's tables that its schema lacks, and that the search path finds in another schema.
SELECT relname
FROM pg_catalog.pg_class
WHERE relname = ANY (%(tables)s::name[])
    AND relnamespace <> %(schema)s::oid
    AND pg_catalog.pg_table_is_visible(oid)
ORDER BY relname
