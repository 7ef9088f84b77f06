-- Records enqueues whose unique keys were taken, each with the times that enqueue_keyed_runs would have given it.

SELECT tenantfair_absorb(jsonb_agg(
    given.run::jsonb || jsonb_build_object(
        'enqueued_at', statement_timestamp(),
        'wake_at', coalesce(
            given.run_after,
            (statement_timestamp() AT TIME ZONE 'UTC' + coalesce(given.delay, interval '0')) AT TIME ZONE 'UTC'
        ),
        'expires_at', coalesce(
            given.expires_at,
            (statement_timestamp() AT TIME ZONE 'UTC' + given.expires_in) AT TIME ZONE 'UTC'
        )
    )
))
FROM unnest(
    %(run)s::text[],
    %(run_after)s::timestamptz[],
    %(delay)s::interval[],
    %(expires_at)s::timestamptz[],
    %(expires_in)s::interval[]
) AS given (run, run_after, delay, expires_at, expires_in)
