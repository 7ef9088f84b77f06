-- Reads the next due runs after a place in the order, of all tenants or of one lane, and sets those of paused tasks
-- aside. Returns the place of the last one read, or no row at the end. A locked run is left to the claim.
WITH due AS MATERIALIZED (
    (
        SELECT id, wake_at, task_path FROM tenantfair_run
        WHERE %(scope_key)s::text IS NULL AND status = 'running'
            AND (wake_at, id) > (%(wake_at)s::timestamptz, %(id)s::bigint) AND wake_at <= statement_timestamp()
        ORDER BY wake_at, id
        LIMIT %(limit)s
    )
    UNION ALL
    (
        SELECT id, wake_at, task_path FROM tenantfair_run
        WHERE scope_key = %(scope_key)s::text AND queue_name = %(queue_name)s::text AND priority = %(priority)s::smallint
            AND num_nulls(tenant_admitted_at) = 1
            AND (wake_at, id) > (%(wake_at)s::timestamptz, %(id)s::bigint) AND wake_at <= statement_timestamp()
        ORDER BY wake_at, id
        LIMIT %(limit)s
    )
),
aside AS (
    UPDATE tenantfair_run
    SET wake_at = tenantfair_aside_at(task_path), paused_due_at = wake_at, tenant_admitted_at = NULL
    WHERE id = ANY (ARRAY (
        SELECT run.id
        FROM (SELECT * FROM due WHERE (SELECT tenantfair_paused_tasks()) ? task_path OFFSET 0) AS paused
        CROSS JOIN LATERAL (
            SELECT id, wake_at, moving_to FROM tenantfair_run WHERE id = paused.id FOR NO KEY UPDATE SKIP LOCKED
        ) AS run
        WHERE run.wake_at = paused.wake_at AND run.moving_to IS NULL
    ))
)
SELECT wake_at::text, id FROM due ORDER BY due.wake_at DESC, id DESC LIMIT 1
