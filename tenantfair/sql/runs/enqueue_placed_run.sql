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
    coalesce(%(run_after)s, tenantfair_after(%(delay)s), statement_timestamp()),
    statement_timestamp(),
    statement_timestamp(),
    %(run_id)s,
    %(tenant_id)s,
    %(task_path)s,
    %(args)s,
    %(kwargs)s,
    %(queue_name)s,
    %(backend)s,
    %(retry_limit)s,
    %(priority)s,
    %(tick)s,
    coalesce(%(expires_at)s, tenantfair_after(%(expires_in)s)),
    %(trace_context)s
WHERE EXISTS (
    SELECT FROM tenantfair_placement(ARRAY[%(tenant_id)s::text])
    WHERE NOT %(is_id_given)s::boolean OR (num_nonnulls(moved_to, moving_from, held_on) = 0 AND received = '{}')
)
    AND tenantfair_has_room(%(tenant_id)s, %(default_quota)s)
ON CONFLICT (run_id) DO NOTHING
RETURNING enqueued_at
