-- The identity and body of each function of the manifest. A function that is replaced, even by itself, gets another
-- identity.
SELECT found.oid::text || ' ' || found.xmin::text AS identity, found.prosrc AS body
FROM pg_proc AS found
WHERE found.pronamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('tenantfair_run'))
    AND found.proname = ANY (%(names)s::name[])
ORDER BY found.proname, found.oid
