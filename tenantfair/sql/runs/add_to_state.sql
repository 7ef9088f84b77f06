-- Adds keys to the state of a claimed run, and returns no row if the claim is lost. It is no checkpoint: the count of
-- starts stays, and so does the number by which the worker stores the outcome of a task process that has died.

UPDATE tenantfair_run
SET state = coalesce(nullif(state, 'null'), '{}') || %(keys)s::jsonb
WHERE run_id = %(run_id)s::uuid
    AND claim_token = %(claim_token)s::uuid
RETURNING run_id
