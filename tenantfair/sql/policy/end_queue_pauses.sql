-- For testing.drain(): drops the tenants' pauses in queues that end between the present and the simulated time `until`.
WITH ended AS (
    SELECT scope_key, array_agg(queue_name) AS queues
    FROM tenantfair_partition, jsonb_object_keys(queue_pauses) AS queue_name
    WHERE tenantfair_resumes_at(queue_pauses, queue_name) BETWEEN clock_timestamp() AND %(until)s::timestamptz
    GROUP BY scope_key
)
UPDATE tenantfair_partition AS part SET queue_pauses = nullif(queue_pauses - ended.queues, '{}')
FROM ended
WHERE part.scope_key = ended.scope_key
