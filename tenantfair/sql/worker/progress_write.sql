-- Stores the progress that has changed, and deletes that of attempts that have ended. It touches no run.

WITH ended AS (
    DELETE FROM tenantfair_progress WHERE claim_token = ANY (%(ended)s::uuid[])
)
INSERT INTO tenantfair_progress AS stored (claim_token, run_id, done, total, message, detail, reported_at)
SELECT *, statement_timestamp()
FROM unnest(
    %(claim_token)s::uuid[],
    %(run_id)s::uuid[],
    %(done)s::bigint[],
    %(total)s::bigint[],
    %(message)s::text[],
    %(detail)s::text[]
)
ON CONFLICT (claim_token) DO UPDATE
SET
    done = excluded.done, total = excluded.total, message = excluded.message, detail = excluded.detail,
    reported_at = excluded.reported_at
-- After an outage a worker sends all reports again, which is no sign of progress.
WHERE (stored.done, stored.total, stored.message, stored.detail)
    IS DISTINCT FROM (excluded.done, excluded.total, excluded.message, excluded.detail)
