-- Saves a running task's state and returns the new checkpoint number, or no row if the claim is lost. It resets the
-- count of starts, keeps the slot and extends the lease.

UPDATE tenantfair_run
SET
    state = %(state)s::jsonb,
    last_progress = coalesce(%(progress)s::jsonb, last_progress),
    checkpoint_seq = checkpoint_seq + 1,
    claim_attempts = 0,
    claim_abandons = 0,
    claimed_at = greatest(claimed_at, clock_timestamp()),
    updated_at = clock_timestamp()
WHERE run_id = %(run_id)s::uuid
    AND claim_token = %(claim_token)s::uuid
    AND checkpoint_seq = %(checkpoint_seq)s::bigint
RETURNING checkpoint_seq
