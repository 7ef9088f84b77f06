-- The FIFO engine: claims due and expired runs, oldest first, ignoring tenants. It never sets tenant_admitted_at, and
-- clears it only for a poisoned run. It takes a shared lock on the policy row, so the two engines never claim at
-- once. Returns one row for each outcome, or one error row. With `unflushed` the commit does not wait for the disk
-- (decision 0010).

WITH gate AS MATERIALIZED (
    SELECT admission_mode, lease_seconds, lease_recovery, max_attempts
    FROM tenantfair_policy
    WHERE id = 1
    FOR SHARE SKIP LOCKED
),
clock AS MATERIALIZED (
    SELECT
        at.now,
        tenantfair_cutoff(
            gate.lease_recovery, least(at.now - make_interval(secs => gate.lease_seconds), %(renewed_before)s::timestamptz)
        ) AS expired_before,
        gate.max_attempts,
        CASE
            WHEN %(unflushed)s::boolean THEN set_config('synchronous_commit', 'off', true)
        END AS durability
    FROM gate
    CROSS JOIN (SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now) AS at
    WHERE gate.admission_mode = 'legacy'
        AND current_setting('transaction_isolation') = 'read committed'
),
-- This engine does not read nudges, alarms and the roster, and a switch of the mode nudges every tenant.
old_nudge AS (
    DELETE FROM tenantfair_nudge WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_nudge WHERE ring_position > 0 AND EXISTS (SELECT FROM clock)
        ORDER BY ring_position LIMIT 1024 FOR UPDATE SKIP LOCKED
    ))
),
old_alarm AS (
    DELETE FROM tenantfair_alarm WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_alarm WHERE EXISTS (SELECT FROM clock)
        ORDER BY ring_position LIMIT 1024 FOR UPDATE SKIP LOCKED
    ))
),
old_place AS (
    DELETE FROM tenantfair_roster WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_roster WHERE EXISTS (SELECT FROM clock) LIMIT 1024 FOR UPDATE SKIP LOCKED
    ))
),
candidate AS (
    SELECT due.*
    FROM (
        SELECT
            run.id,
            CASE WHEN run.tenant_admitted_at IS NULL THEN 'queued_ready' ELSE 'admitted_ready' END AS class,
            run.wake_at AS eligible
        FROM tenantfair_run AS run
        WHERE run.status = 'running' AND run.wake_at <= (SELECT clock.now FROM clock)
        ORDER BY run.wake_at, run.id
        LIMIT %(demand)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS due
    UNION ALL
    SELECT expired.*
    FROM (
        SELECT run.id, 'expired', run.claimed_at
        FROM tenantfair_run AS run
        WHERE run.claim_token IS NOT NULL AND run.claimed_at < (SELECT clock.expired_before FROM clock)
        ORDER BY run.claimed_at, run.id
        LIMIT %(demand)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS expired
),
chosen AS MATERIALIZED (
    SELECT
        candidate.*,
        row_number() OVER (ORDER BY candidate.eligible, candidate.id)::integer AS ordinal
    FROM candidate
    ORDER BY candidate.eligible, candidate.id
    LIMIT %(demand)s::integer
),
claimed AS (
    UPDATE tenantfair_run AS run
    SET
        wake_at = NULL,
        claim_token = CASE WHEN run.claim_attempts < clock.max_attempts THEN gen_random_uuid() END,
        claimed_at = CASE WHEN run.claim_attempts < clock.max_attempts THEN clock.now END,
        claimed_by = CASE WHEN run.claim_attempts < clock.max_attempts THEN current_setting('application_name') END,
        tenant_admitted_at = CASE WHEN run.claim_attempts < clock.max_attempts THEN run.tenant_admitted_at END,
        claim_attempts = run.claim_attempts + (run.claim_attempts < clock.max_attempts)::integer,
        poisoned_at = CASE WHEN run.claim_attempts >= clock.max_attempts THEN clock.now END,
        poison_reason = CASE WHEN run.claim_attempts >= clock.max_attempts THEN 'max_claim_attempts_exceeded' END,
        started_at = CASE
            WHEN run.claim_attempts < clock.max_attempts THEN coalesce(run.started_at, clock.now)
            ELSE run.started_at
        END,
        last_attempted_at = CASE
            WHEN run.claim_attempts < clock.max_attempts THEN clock.now
            ELSE run.last_attempted_at
        END,
        worker_ids = CASE
            WHEN run.claim_attempts >= clock.max_attempts THEN run.worker_ids
            -- Raw SQL can write such a row, and it must not fail the whole call.
            WHEN jsonb_typeof(run.worker_ids) <> 'array'
            THEN jsonb_build_array(current_setting('application_name'))
            WHEN jsonb_array_length(run.worker_ids) < 32
            THEN run.worker_ids || to_jsonb(current_setting('application_name'))
            ELSE run.worker_ids - 0 || to_jsonb(current_setting('application_name'))
        END
    FROM chosen, clock
    WHERE run.id = chosen.id
    RETURNING run.*, chosen.class, chosen.eligible, chosen.ordinal
),
refusal AS (
    SELECT
        CASE
            WHEN current_setting('transaction_isolation') <> 'read committed' THEN 'unsupported_isolation'
            WHEN EXISTS (SELECT FROM gate) THEN 'inactive_engine'
            WHEN EXISTS (SELECT FROM tenantfair_policy WHERE id = 1) THEN 'lock_contention'
            ELSE 'malformed_policy'
        END AS reason
    WHERE NOT EXISTS (SELECT FROM clock)
)
SELECT
    CASE WHEN refusal.reason IS NULL THEN 'outcome' ELSE 'error' END AS row_kind,
    refusal.reason AS error_reason,
    CASE WHEN refusal.reason = 'lock_contention' THEN 'policy_cursor' END AS disposition,
    1 AS visit_ordinal,
    run.ordinal AS outcome_ordinal,
    run.class AS work_class,
    run.eligible AS eligible_at,
    {{ lease_fields }}
FROM claimed AS run
FULL JOIN refusal ON false
LEFT JOIN LATERAL (
    {{ run_payloads }}
    WHERE (run).claim_token IS NOT NULL AND {{ stored_payload_bytes }} <= 2048
    OFFSET 0
) AS payloads ON true
