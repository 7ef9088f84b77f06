-- For testing.drain(): refills the rates that an earlier call has used at a time after `until`, or after the present.
WITH
clock AS (SELECT greatest(%(until)s::timestamptz, clock_timestamp()) AS until),
tenants AS (
    -- Naming `paused` nudges the tenant, which is parked until that time.
    UPDATE tenantfair_partition
    SET
        bucket_empty_at = CASE WHEN bucket_empty_at <= until THEN bucket_empty_at END,
        queue_buckets = (SELECT jsonb_object_agg(key, value) FROM jsonb_each_text(queue_buckets) WHERE value::timestamptz <= until),
        paused = paused
    FROM clock
    WHERE bucket_empty_at > until OR EXISTS (SELECT FROM jsonb_each_text(queue_buckets) WHERE value::timestamptz > until)
),
queues AS (
    SELECT array_agg(key) AS names FROM clock, tenantfair_policy, jsonb_each_text(queue_buckets) WHERE value::timestamptz > until
)
UPDATE tenantfair_policy SET queue_buckets = queue_buckets - names FROM queues WHERE names IS NOT NULL
