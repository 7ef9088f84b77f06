-- Inserts many runs in COPY's text format, with an empty field for NULL. `runs.enqueuing` writes the lines.

COPY tenantfair_run (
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
    batch_id,
    batch_stage,
    trace_context
)
FROM STDIN
WITH (NULL '')
