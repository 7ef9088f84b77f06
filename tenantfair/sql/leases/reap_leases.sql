-- Ends the leases of runs that this transaction has locked. A run with a back-off is due after it; the others are
-- poisoned. Both give up their slot and keep their count of starts. Without its token, the former worker can write
-- nothing more.
UPDATE tenantfair_run AS run
SET
    wake_at = statement_timestamp() + reaped.backoff,
    claim_token = NULL,
    claimed_at = NULL,
    claimed_by = NULL,
    tenant_admitted_at = NULL,
    poisoned_at = CASE WHEN reaped.backoff IS NULL THEN statement_timestamp() END,
    poison_reason = CASE WHEN reaped.backoff IS NULL THEN 'max_claim_attempts_exceeded' END,
    -- Keeps the last ten errors.
    errors = CASE WHEN jsonb_typeof(run.errors) = 'array' THEN run.errors - (-10) ELSE '[]' END || jsonb_build_object(
        'exception_class_path', 'tenantfair.exceptions.StaleClaim',
        'traceback', 'the lease expired without an outcome and was reaped'
    ),
    updated_at = statement_timestamp()
FROM unnest(%(ids)s::bigint[], %(backoffs)s::interval[]) AS reaped (id, backoff)
WHERE run.id = reaped.id
RETURNING run.id, run.wake_at, run.poisoned_at, run.poison_reason
