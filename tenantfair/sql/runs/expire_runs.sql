-- Cancels the first runs of one tenant that have not started in time. It skips those that are locked or moving.
-- Of the runs of batches, it takes those of `batches` batches at most.
--
-- It does not name claim_token, so the enqueues that a run has absorbed are not withdrawn (tenantfair_follow_up_on).

UPDATE tenantfair_run
SET
    status = 'cancelled',
    wake_at = NULL,
    tenant_admitted_at = NULL,
    poisoned_at = NULL,
    poison_reason = NULL,
    claim_attempts = 0,
    claim_abandons = 0,
    -- Keeps the last ten errors.
    errors = CASE WHEN jsonb_typeof(errors) = 'array' THEN errors - (-10) ELSE '[]' END || %(error)s::jsonb,
    finished_at = statement_timestamp(),
    updated_at = statement_timestamp()
WHERE id = ANY (ARRAY (
    WITH late AS (
        SELECT id, batch_id, CASE WHEN on_end IS NULL THEN 0 ELSE pg_column_size(args) + pg_column_size(kwargs) END AS bytes
        FROM tenantfair_run
        WHERE scope_key = %(scope_key)s::text
            AND expires_at <= coalesce(%(now)s::timestamptz, statement_timestamp())
            AND started_at IS NULL AND finished_at IS NULL
            AND claim_token IS NULL AND moving_to IS NULL
        ORDER BY expires_at
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    )
    SELECT id FROM (
        SELECT id, sum(bytes) OVER (ROWS UNBOUNDED PRECEDING) - bytes AS bytes_before FROM late
        WHERE batch_id IS NULL OR batch_id IN (SELECT DISTINCT batch_id FROM late ORDER BY batch_id LIMIT %(batches)s::integer)
    ) AS allowed
    -- The record of an end copies the arguments. These are their compressed sizes.
    WHERE bytes_before < 250000
))
RETURNING run_id, tenant_id, backend, on_end IS NOT NULL
