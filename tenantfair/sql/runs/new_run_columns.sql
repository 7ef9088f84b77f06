-- The columns that every insert of a run writes. A run with a serial key is `waiting`, and has no due time.
wake_at, status, enqueued_at, updated_at, run_id, tenant_id, task_path, args, kwargs, queue_name, backend, retry_limit,
priority, tick, expires_at, trace_context, serial_key, on_end, timeout, metadata
