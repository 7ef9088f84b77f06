-- Takes back the start that was counted for runs which this worker claimed in the last `seconds` and never received.
--
-- Their leases are left to expire: two workers can have the same name, and the other one may be running them.
-- Clearing claimed_by makes the statement safe to repeat.

WITH unreceived AS MATERIALIZED (
    SELECT run.id
    FROM tenantfair_run AS run
    WHERE run.claim_token IS NOT NULL
        AND run.claim_token <> ALL (%(held)s::uuid[])
        AND run.claimed_by = current_setting('application_name')
        AND run.last_attempted_at >= clock_timestamp() - make_interval(secs => %(seconds)s::float8)
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE tenantfair_run AS run
SET
    claimed_by = NULL,
    claim_attempts = greatest(run.claim_attempts - 1, 0),
    worker_ids = run.worker_ids - -1
FROM unreceived
WHERE run.id = unreceived.id
