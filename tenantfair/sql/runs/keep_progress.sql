-- Keeps the progress of attempts that end. A cancelled run has lost its token, but can have no later attempt.
UPDATE tenantfair_run AS run
SET last_progress = report.progress::jsonb
FROM unnest(%(run_id)s::uuid[], %(claim_token)s::uuid[], %(progress)s::text[]) AS report (run_id, claim_token, progress)
CROSS JOIN LATERAL (
    SELECT id FROM tenantfair_run
    WHERE run_id = report.run_id AND (claim_token = report.claim_token OR status = 'cancelled') IS TRUE
    LIMIT 1
    FOR NO KEY UPDATE SKIP LOCKED
) AS locked
WHERE run.id = locked.id
