-- What the partitions of these tenants say about where they were at the time `tick`.
SELECT
    scope_key,
    moved_to IS NOT NULL AS has_left,
    -- A move may have ended after the tick. The margin is for the difference of two servers' clocks.
    moving_from IS NOT NULL
        OR coalesce((move_state ->> 'arrived_at')::timestamptz, updated_at)
            >= %(tick)s::timestamptz - interval '5 seconds' AS is_recent,
    coalesce(move_state ? 'leaving', false) AS is_leaving,
    (
        SELECT min(left_at::timestamptz) AT TIME ZONE 'UTC'
        FROM jsonb_array_elements_text(move_state -> 'left_at') AS left_at
        WHERE left_at::timestamptz >= %(tick)s::timestamptz
    ) AS left_after
FROM tenantfair_partition
WHERE scope_key = ANY (%(scope_keys)s::text[])
