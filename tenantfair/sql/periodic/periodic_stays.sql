-- What the partitions of these tenants say about where they were at the time `tick`.
SELECT
    scope_key,
    moved_to IS NOT NULL AS has_left,
    -- A move may have ended after the tick. The margin is for the difference of two servers' clocks.
    -- Until record_missing_arrivals has run, a move by 0.2.0 has only updated_at, which each grant sets too.
    moving_from IS NOT NULL
        OR coalesce((move_state ->> 'arrived_at')::timestamptz, updated_at)
            >= %(tick)s::timestamptz - interval '5 seconds' AS is_recent,
    coalesce(move_state ? 'leaving', false) AS is_leaving,
    (
        SELECT min(left_at::timestamptz) AT TIME ZONE 'UTC'
        FROM jsonb_array_elements_text(move_state -> 'left_at') AS left_at
        WHERE left_at::timestamptz >= %(tick)s::timestamptz
    ) AS left_after,
    coalesce(move_state ? 'received' AND NOT move_state ? 'arrived_at', false)
        AND num_nonnulls(moved_to, moving_from) = 0 AS lacks_arrival
FROM tenantfair_partition
WHERE scope_key = ANY (%(scope_keys)s::text[])
