-- Inserts one run and returns when it was enqueued. The database's clock is read once. A duplicate id or a backlog
-- that may be full returns no row instead of raising, so that the caller's transaction stays usable.
-- `unchecked_scope` is the run's scope, or null once the caller has found room for it.

{{ insert_run }}
WHERE tenantfair_has_room(%(unchecked_scope)s, %(default_quota)s)
ON CONFLICT (run_id) DO NOTHING
RETURNING enqueued_at
