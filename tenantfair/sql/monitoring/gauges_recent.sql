-- The stored gauges of one kind of reader, if they are recent. After a step of the clock they may be from the future.

SELECT reading.value ->> 'samples'
FROM tenantfair_survey, jsonb_each(gauges) AS reading
WHERE reading.key = %(reader)s AND abs(extract(epoch FROM now()) - (reading.value -> 'at')::numeric) < %(seconds)s
