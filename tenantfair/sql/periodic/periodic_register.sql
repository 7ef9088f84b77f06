-- Records since when an entry has had a schedule, and returns that time. If two workers do so, the first write wins.
-- A schedule that was absent starts anew.
INSERT INTO tenantfair_periodictick AS tick (name, schedules)
VALUES (%(name)s, jsonb_build_object(%(schedule)s::text, least(%(since)s::timestamptz, clock_timestamp())))
ON CONFLICT (name) DO UPDATE
SET schedules = CASE
        WHEN tick.absent ? %(schedule)s::text THEN tick.schedules || excluded.schedules
        ELSE excluded.schedules || tick.schedules
    END,
    absent = tick.absent - %(schedule)s::text
RETURNING (schedules ->> %(schedule)s::text)::timestamptz AT TIME ZONE 'UTC' AS since
