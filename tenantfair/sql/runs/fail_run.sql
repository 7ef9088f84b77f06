-- The fallback for an outcome that the database refuses: fails the run, and stores only constants. It waits for no
-- lock, and returns the same columns as finish_runs.

WITH clock AS MATERIALIZED (
    SELECT
        clock_timestamp() AS now,
        -- Limits the commit's wait for the counts to 250 ms, or to the session's shorter lock_timeout.
        CASE
            WHEN %(bounded)s::boolean AND current_setting('lock_timeout')::interval NOT BETWEEN '1 ms' AND '250 ms'
            THEN set_config('lock_timeout', '250ms', true)
        END AS lock_timeout
),
held AS MATERIALIZED (
    SELECT id
    FROM tenantfair_run
    WHERE run_id = %(run_id)s::uuid
        AND claim_token = %(claim_token)s::uuid
    FOR NO KEY UPDATE SKIP LOCKED
),
accepted AS (
    UPDATE tenantfair_run AS run
    SET
        status = 'failed',
        wake_at = NULL,
        claim_token = NULL,
        claimed_at = NULL,
        claimed_by = NULL,
        tenant_admitted_at = NULL,
        claim_attempts = 0,
        claim_abandons = 0,
        failures = run.failures + 1,
        errors = jsonb_build_array(
            jsonb_build_object(
                'exception_class_path', 'tenantfair.exceptions.InvalidPayload',
                'traceback', 'the database refused to store the outcome of this run'
            )
        ),
        finished_at = clock.now,
        updated_at = clock.now
    FROM held
    CROSS JOIN clock
    WHERE run.id = held.id
    RETURNING run.run_id
)
SELECT
    run.run_id,
    accepted.run_id IS NOT NULL AS is_accepted,
    FALSE AS is_due
FROM tenantfair_run AS run
LEFT JOIN accepted
    ON accepted.run_id = run.run_id
WHERE run.run_id = %(run_id)s::uuid
    AND run.claim_token = %(claim_token)s::uuid
