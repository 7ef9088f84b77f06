-- Deletes the rows of workers that have long been dead.
DELETE FROM tenantfair_workerstatus WHERE id = ANY (ARRAY (
    SELECT id FROM tenantfair_workerstatus WHERE seen_at < statement_timestamp() - %(kept)s FOR UPDATE SKIP LOCKED
))
RETURNING id
