-- Makes a session like a new one, in one round trip. The parameter is replaced by a literal.
--
-- DISCARD ALL cannot share a message with another statement. So these are the steps that PostgreSQL's manual gives
-- for it, and then what it does not restore.
--
-- A null value resets a setting. Before 15.9, 16.5 and 17.1, the second step drops the login's default role. Setting the
-- time zone here saves Django a round trip. Without a new seed, one task's setseed() would decide the next's random().

CLOSE ALL;
SET SESSION AUTHORIZATION DEFAULT;
RESET ALL;
DEALLOCATE ALL;
UNLISTEN *;
DISCARD PLANS;
DISCARD TEMP;
DISCARD SEQUENCES;
SELECT
    pg_catalog.pg_advisory_unlock_all(),
    pg_catalog.set_config('role', NULL, false),
    pg_catalog.set_config('TimeZone', {time_zone}, false),
    pg_catalog.setseed(pg_catalog.uuid_hash_extended(pg_catalog.gen_random_uuid(), 0) / 9223372036854775808::float8)
