-- The identity and body of each function of the manifest. A function that is replaced, even by itself, gets another
-- identity.
SELECT installed.oid::text || ' ' || installed.xmin::text AS identity, installed.prosrc AS body
FROM pg_proc AS installed
WHERE installed.pronamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('tenantfair_run'))
    AND installed.proname = ANY (%(names)s::name[])
ORDER BY installed.proname, installed.oid
