-- Inserts runs in the given order and returns those inserted. A run whose unique key is taken is left out; if an
-- open transaction has written the key's run, the statement first waits for that transaction.

INSERT INTO tenantfair_run (
    wake_at,
    enqueued_at,
    updated_at,
    unique_key,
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
    debounce_key,
    trace_context
)
SELECT
    -- The calls of unnest() in a select list advance together, in the order of the arrays.
    unnest(ARRAY(
        SELECT coalesce(
            due.run_after,
            -- Added in UTC: where the session's zone changes its clocks, a day is not always 24 hours.
            (clock.now AT TIME ZONE 'UTC' + coalesce(due.delay, interval '0')) AT TIME ZONE 'UTC'
        )
        FROM unnest(%(run_after)s::timestamptz[], %(delay)s::interval[]) AS due (run_after, delay)
    )),
    clock.now,
    clock.now,
    unnest(%(unique_key)s::text[]),
    unnest(%(run_id)s::uuid[]),
    unnest(%(tenant_id)s::text[]),
    unnest(%(task_path)s::text[]),
    unnest(%(args)s::text[])::jsonb,
    unnest(%(kwargs)s::text[])::jsonb,
    unnest(%(queue_name)s::text[]),
    unnest(%(backend)s::text[]),
    unnest(%(retry_limit)s::smallint[]),
    unnest(%(priority)s::smallint[]),
    unnest(%(tick)s::timestamptz[]),
    unnest(ARRAY(
        SELECT coalesce(expiry.expires_at, (clock.now AT TIME ZONE 'UTC' + expiry.expires_in) AT TIME ZONE 'UTC')
        FROM unnest(%(expires_at)s::timestamptz[], %(expires_in)s::interval[]) AS expiry (expires_at, expires_in)
    )),
    unnest(%(debounce_key)s::text[]),
    unnest(%(trace_context)s::text[])
FROM (SELECT coalesce(%(now)s::timestamptz, statement_timestamp()) AS now) AS clock
ON CONFLICT (unique_key, scope_key, task_path) WHERE finished_at IS NULL AND unique_key IS NOT NULL DO NOTHING
RETURNING run_id, enqueued_at
