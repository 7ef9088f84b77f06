-- The schema in which the search path finds a table; no row if it finds none.
SELECT namespace.nspname
FROM pg_class AS relation
JOIN pg_namespace AS namespace ON namespace.oid = relation.relnamespace
WHERE relation.oid = to_regclass(%(table)s::text)
