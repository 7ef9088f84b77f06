-- Tries an advisory lock that is specific to this domain. Of two sessions that use the same number, the second fails
-- only if both have reached the same tables.
SELECT pg_try_advisory_xact_lock('tenantfair_partition'::regclass::oid::integer, %(number)s::integer)
