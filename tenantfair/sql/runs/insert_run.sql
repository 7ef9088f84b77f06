-- The part that enqueue_run and enqueue_placed_run share.
INSERT INTO tenantfair_run ({{ new_run_columns }})
SELECT
    CASE WHEN %(serial_key)s::text IS NULL THEN coalesce(%(run_after)s, tenantfair_after(%(delay)s), statement_timestamp()) END,
    %(status)s,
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
    %(trace_context)s, %(serial_key)s, %(on_end)s, %(timeout)s, %(metadata)s
