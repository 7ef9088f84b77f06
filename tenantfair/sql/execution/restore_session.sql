-- Gives a session what a new one has and DISCARD ALL does not restore. The parameter goes straight to libpq.
--
-- A null value resets a setting. Before 15.9, 16.5 and 17.1, DISCARD ALL drops the login's default role. Setting the
-- time zone here saves Django a round trip. Without a new seed, one task's setseed() would decide the next's random().

SELECT
    pg_catalog.set_config('role', NULL, false),
    pg_catalog.set_config('TimeZone', $1, false),
    pg_catalog.setseed(pg_catalog.uuid_hash_extended(pg_catalog.gen_random_uuid(), 0) / 9223372036854775808::float8)
