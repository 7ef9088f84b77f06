-- Inserts one run and returns when it was enqueued. The database's clock is read once. A duplicate id returns no row
-- instead of raising, so that the caller's transaction stays usable.

INSERT INTO tenantfair_run (
    wake_at,
    enqueued_at,
    updated_at,
    run_id,
    tenant_id,
    task_path,
    args,
    kwargs,
    queue_name,
    backend,
    retry_limit,
    priority,
    tick,
    expires_at,
    trace_context
)
VALUES (
    coalesce(
        %(run_after)s::timestamptz,
        -- Added in UTC: where the session's zone changes its clocks, a day is not always 24 hours.
        (statement_timestamp() AT TIME ZONE 'UTC' + coalesce(%(delay)s::interval, interval '0')) AT TIME ZONE 'UTC'
    ),
    statement_timestamp(),
    statement_timestamp(),
    %(run_id)s::uuid,
    %(tenant_id)s::text,
    %(task_path)s::text,
    %(args)s::jsonb,
    %(kwargs)s::jsonb,
    %(queue_name)s::text,
    %(backend)s::text,
    %(retry_limit)s::smallint,
    %(priority)s::smallint,
    %(tick)s::timestamptz,
    coalesce(
        %(expires_at)s::timestamptz,
        (statement_timestamp() AT TIME ZONE 'UTC' + %(expires_in)s::interval) AT TIME ZONE 'UTC'
    ),
    %(trace_context)s::text
)
ON CONFLICT (run_id) DO NOTHING
RETURNING enqueued_at
