-- Does what enqueue_run does, on one of many databases. It also returns no row if the others must be asked first: for
-- a tenant that is unknown here, or for an id that the caller has chosen for a tenant that has moved.
--
-- It is a statement of its own, so that a project with one database does not pay for parsing the condition.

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
SELECT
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
WHERE EXISTS (
    SELECT FROM tenantfair_placement(ARRAY[%(tenant_id)s::text])
    WHERE NOT %(is_id_given)s::boolean OR (num_nonnulls(moved_to, moving_from, held_on) = 0 AND received = '{}')
)
ON CONFLICT (run_id) DO NOTHING
RETURNING enqueued_at
