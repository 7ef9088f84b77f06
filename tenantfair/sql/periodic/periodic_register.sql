-- Records since when an entry has had a schedule, and returns that time. If two workers do so, the first write wins.
-- A schedule that was absent starts anew. `is_partial` records that only some workers are meant to have the entry.
-- `lead` is how far in the future the time may lie.
INSERT INTO tenantfair_periodictick AS tick (name, schedules)
VALUES (%(name)s, jsonb_build_object(%(schedule)s::text, least(%(since)s::timestamptz, clock_timestamp() + %(lead)s::interval)))
ON CONFLICT (name) DO UPDATE
SET schedules = CASE
        WHEN tick.absent ? %(schedule)s::text THEN tick.schedules || excluded.schedules
        ELSE excluded.schedules || tick.schedules
    END,
    absent = CASE WHEN %(is_partial)s::boolean THEN '{"partial": true}' ELSE tick.absent - %(schedule)s::text END
RETURNING (schedules ->> %(schedule)s::text)::timestamptz AT TIME ZONE 'UTC' AS since
