-- Inserts many runs in COPY's text format, with an empty field for NULL.

COPY tenantfair_run (
    run_id,
    tenant_id,
    task_path,
    args,
    kwargs,
    queue_name,
    backend,
    retry_limit,
    priority,
    trace_context,
    wake_at,
    enqueued_at,
    updated_at
)
FROM STDIN
WITH (NULL '')
