-- Removes what certify_install made. No trigger uses it any more, so no writer waits for these locks.

-- Only from this domain's schema: IF EXISTS would find another domain's objects further along the path.
SELECT set_config('search_path', relnamespace::regnamespace::text, true)
FROM pg_class WHERE oid = to_regclass('tenantfair_run');

DROP FUNCTION IF EXISTS tenantfair_certify_note(), tenantfair_certify_state(uuid, timestamptz);
DROP TABLE IF EXISTS tenantfair_certify_journal;
DROP SEQUENCE IF EXISTS tenantfair_certify_rows, tenantfair_certify_calls, tenantfair_certify_lost;
