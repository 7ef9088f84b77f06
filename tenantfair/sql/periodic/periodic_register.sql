-- Records when an entry was first seen with a schedule. If two workers do so, the first write wins.
INSERT INTO tenantfair_periodictick AS tick (name, schedules)
VALUES (%(name)s, jsonb_build_object(%(schedule)s::text, least(%(now)s::timestamptz, clock_timestamp())))
ON CONFLICT (name) DO UPDATE
SET schedules = excluded.schedules || tick.schedules
RETURNING last_tick_at AT TIME ZONE 'UTC' AS last_tick_at, schedules::text AS schedules
