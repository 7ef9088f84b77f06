-- Inserts one run and returns when it was enqueued. The database's clock is read once. A duplicate id or a backlog
-- that may be full returns no row instead of raising, so that the caller's transaction stays usable.
-- `unchecked_scope` is the run's scope, or null once the caller has found room for it.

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
WHERE tenantfair_has_room(%(unchecked_scope)s, %(default_quota)s)
ON CONFLICT (run_id) DO NOTHING
RETURNING enqueued_at
