-- Inserts runs in the given order and returns those inserted. A run whose unique key is taken is left out; if an
-- open transaction has written the key's run, the statement first waits for that transaction.

INSERT INTO tenantfair_run (
    run_id,
    tenant_id,
    task_path,
    args,
    kwargs,
    queue_name,
    backend,
    retry_limit,
    priority,
    unique_key,
    trace_context,
    wake_at,
    enqueued_at,
    updated_at
)
SELECT
    given.run_id,
    given.tenant_id,
    given.task_path,
    given.args::jsonb,
    given.kwargs::jsonb,
    given.queue_name,
    given.backend,
    given.retry_limit,
    given.priority,
    given.unique_key,
    given.trace_context,
    coalesce(
        given.run_after,
        -- Added in UTC: where the session's zone changes its clocks, a day is not always 24 hours.
        (clock.now AT TIME ZONE 'UTC' + coalesce(given.delay, interval '0')) AT TIME ZONE 'UTC'
    ),
    clock.now,
    clock.now
FROM unnest(
    %(run_id)s::uuid[],
    %(tenant_id)s::text[],
    %(task_path)s::text[],
    %(args)s::text[],
    %(kwargs)s::text[],
    %(queue_name)s::text[],
    %(backend)s::text[],
    %(retry_limit)s::smallint[],
    %(priority)s::smallint[],
    %(unique_key)s::text[],
    %(trace_context)s::text[],
    %(run_after)s::timestamptz[],
    %(delay)s::interval[]
) WITH ORDINALITY AS given (
    run_id, tenant_id, task_path, args, kwargs, queue_name, backend, retry_limit, priority, unique_key, trace_context,
    run_after, delay, ordinal
)
CROSS JOIN (SELECT coalesce(%(now)s::timestamptz, statement_timestamp()) AS now) AS clock
ORDER BY given.ordinal
ON CONFLICT (unique_key, scope_key, task_path) WHERE finished_at IS NULL AND unique_key IS NOT NULL DO NOTHING
RETURNING run_id, enqueued_at
