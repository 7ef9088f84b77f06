-- Whether the search path leads to a table of this name.
SELECT to_regclass(%(table)s::text) IS NOT NULL
