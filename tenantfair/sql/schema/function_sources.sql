-- The bodies of tenantfair's functions in the schema that the search path leads to.
SELECT
    installed.proname,
    installed.prosrc
FROM pg_proc AS installed
JOIN pg_class AS run
    ON run.relnamespace = installed.pronamespace
WHERE run.oid = to_regclass('tenantfair_run')
    AND starts_with(installed.proname, 'tenantfair_')
ORDER BY installed.proname
