-- Inserts runs in the given order and returns the ids of those inserted, and their time. A run whose unique key is
-- taken is left out; if an open transaction has written the key's run, the statement first waits for that transaction.
--
-- Each wait ends after `milliseconds`, unless that is null or the caller's lock_timeout is lower. That setting is back
-- before the triggers and the commit. `unchecked_scope` is as in enqueue_run, but the run is marked after its insert,
-- because a duplicate needs no room.

WITH previous AS MATERIALIZED (
    SELECT current_setting('lock_timeout') AS lock_timeout, %(milliseconds)s::integer || 'ms' AS bound
),
clock AS MATERIALIZED (
    SELECT
        coalesce(%(now)s::timestamptz, statement_timestamp()) AS now,
        CASE WHEN %(unchecked_scope)s::text IS NOT NULL THEN tenantfair_open_quota(%(unchecked_scope)s, %(default_quota)s) END AS quota,
        CASE WHEN bound IS NOT NULL AND lock_timeout::interval NOT BETWEEN interval '1 ms' AND bound::interval
            THEN set_config('lock_timeout', bound, true)
        END
    FROM previous
),
inserted AS (
    INSERT INTO tenantfair_run ({{ new_run_columns }}, unique_key, debounce_key)
    SELECT
        -- The calls of unnest() in a select list advance together, in the order of the arrays.
        unnest(ARRAY(
            SELECT CASE WHEN due.serial_key IS NULL THEN coalesce(
                due.run_after,
                -- Added in UTC: where the session's zone changes its clocks, a day is not always 24 hours.
                (clock.now AT TIME ZONE 'UTC' + coalesce(due.delay, interval '0')) AT TIME ZONE 'UTC'
            ) END
            FROM unnest(%(run_after)s::timestamptz[], %(delay)s::interval[], %(serial_key)s::text[])
                AS due (run_after, delay, serial_key)
        )),
        unnest(%(status)s::text[]),
        clock.now,
        clock.now,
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
        unnest(%(trace_context)s::text[]),
        unnest(%(serial_key)s::text[]),
        unnest(%(on_end)s::text[])::jsonb, unnest(%(timeout)s::float8[]),
        unnest(%(metadata)s::text[])::jsonb,
        unnest(%(unique_key)s::text[]),
        unnest(%(debounce_key)s::text[])
    FROM clock
    WHERE quota IS DISTINCT FROM 0
    ON CONFLICT (unique_key, scope_key, task_path) WHERE finished_at IS NULL AND unique_key IS NOT NULL DO NOTHING
    RETURNING run_id, enqueued_at, tenantfair_mark_inserted(%(unchecked_scope)s, (SELECT quota FROM clock))
)
-- The aggregates end the insert before the setting is restored.
SELECT array_agg(run_id), min(enqueued_at), set_config('lock_timeout', (SELECT lock_timeout FROM previous), true)
FROM inserted
