-- Stores the gauges of one kind of reader, and drops the old ones of others. It waits for no lock on the row, and its
-- commit for no standby.

UPDATE tenantfair_survey
SET gauges = (
    SELECT coalesce(jsonb_object_agg(reading.key, reading.value), '{}')
    FROM jsonb_each(gauges) AS reading
    WHERE extract(epoch FROM now()) - (reading.value -> 'at')::numeric < %(seconds)s
) || jsonb_build_object(
    %(reader)s::text, jsonb_build_object('at', extract(epoch FROM now()), 'samples', %(samples)s::jsonb)
)
WHERE id IN (SELECT id FROM tenantfair_survey FOR UPDATE SKIP LOCKED)
RETURNING set_config('synchronous_commit', 'off', true)
