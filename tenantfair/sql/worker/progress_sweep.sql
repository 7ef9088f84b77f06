-- Deletes the progress of all attempts that have ended, such as those of a worker that has died. A token never comes
-- back. IS NOT DISTINCT FROM keeps the lookups off the index of claimed runs.

DELETE FROM tenantfair_progress WHERE claim_token = ANY (ARRAY (
    SELECT progress.claim_token
    FROM tenantfair_progress AS progress
    WHERE NOT EXISTS (
        SELECT
        FROM tenantfair_run AS run
        WHERE run.run_id = progress.run_id
            AND run.claim_token IS NOT DISTINCT FROM progress.claim_token
    )
    FOR UPDATE SKIP LOCKED
))
