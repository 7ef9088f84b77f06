-- For each task and lane, gives the next runs that are aside their due time back, unless the task is paused again. It
-- skips those that are locked or moving. Returns the ordinal of each that had some, their number and the last id.
WITH picked AS MATERIALIZED (
    SELECT turn.ordinality, run.id
    FROM (
        SELECT *, tenantfair_aside_at(task_path) AS aside_at
        FROM unnest(
            %(task_paths)s::text[], %(scope_keys)s::text[], %(queue_names)s::text[], %(priorities)s::smallint[],
            %(last_ids)s::bigint[]
        ) WITH ORDINALITY AS given (task_path, scope_key, queue_name, priority, last_id)
        WHERE NOT (SELECT tenantfair_paused_tasks()) ? task_path
        OFFSET 0
    ) AS turn
    CROSS JOIN LATERAL (
        SELECT id FROM tenantfair_run AS run
        WHERE (run.scope_key, run.queue_name, run.priority) = (turn.scope_key, turn.queue_name, turn.priority)
            AND (run.wake_at, run.id) > (turn.aside_at, turn.last_id) AND run.wake_at <= turn.aside_at
            AND num_nulls(run.tenant_admitted_at) = 1 AND run.moving_to IS NULL
        ORDER BY run.wake_at, run.id
        LIMIT %(limit)s
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS run
),
back AS (
    -- A move by 0.2.0 does not copy paused_due_at.
    UPDATE tenantfair_run
    SET wake_at = coalesce(paused_due_at, enqueued_at), paused_due_at = NULL
    WHERE id = ANY (ARRAY (SELECT id FROM picked))
)
SELECT ordinality, count(*), max(id) FROM picked GROUP BY ordinality
