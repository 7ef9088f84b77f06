-- A faster finish_runs for the usual batch, in which every run has completed. It has the same token check, locks and
-- result columns.
--
-- IS NOT DISTINCT FROM keeps the lookups off the index of claimed runs. A plan that was cached while few runs were
-- claimed would otherwise read that whole index every time.

WITH outcome AS MATERIALIZED (
    SELECT *
    FROM unnest(
        %(run_id)s::uuid[],
        %(claim_token)s::uuid[],
        %(result)s::text[]
    ) AS outcome (
        run_id,
        claim_token,
        result
    )
),
clock AS MATERIALIZED (
    SELECT
        clock_timestamp() AS now,
        -- Limits the commit's wait for the counts to 250 ms, or to the session's shorter lock_timeout.
        CASE
            WHEN %(bounded)s::boolean AND current_setting('lock_timeout')::interval NOT BETWEEN '1 ms' AND '250 ms'
            THEN set_config('lock_timeout', '250ms', true)
        END AS lock_timeout
),
held AS MATERIALIZED (
    SELECT
        locked.id,
        outcome.result
    FROM outcome
    CROSS JOIN LATERAL (
        SELECT run.id
        FROM tenantfair_run AS run
        WHERE run.run_id = outcome.run_id
            AND run.claim_token IS NOT DISTINCT FROM outcome.claim_token
        LIMIT 1
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS locked
),
accepted AS (
    UPDATE tenantfair_run AS run
    SET
        -- A no-op assignment, so that the generated scope_key is compiled once and not for each row.
        tenant_id = run.tenant_id,
        status = 'completed',
        wake_at = NULL,
        claim_token = NULL,
        claimed_at = NULL,
        claimed_by = NULL,
        tenant_admitted_at = NULL,
        claim_attempts = 0,
        claim_abandons = 0,
        result = held.result::jsonb,
        finished_at = clock.now,
        updated_at = clock.now
    FROM held
    CROSS JOIN clock
    WHERE run.id = held.id
    RETURNING run.run_id
)
SELECT
    outcome.run_id,
    accepted.run_id IS NOT NULL AS is_accepted,
    FALSE AS is_due
FROM outcome
LEFT JOIN accepted
    ON accepted.run_id = outcome.run_id
WHERE accepted.run_id IS NOT NULL
    OR (
        SELECT run.id
        FROM tenantfair_run AS run
        WHERE run.run_id = outcome.run_id
            AND run.claim_token IS NOT DISTINCT FROM outcome.claim_token
        LIMIT 1
    ) IS NOT NULL
