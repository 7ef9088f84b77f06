-- Those of the given batches that are cancelled, or will be when this transaction commits.
SELECT batch_id FROM tenantfair_batch
WHERE batch_id = ANY (%(batch_ids)s::uuid[])
    AND (cancelled_at IS NOT NULL OR batch_id IN (SELECT tenantfair_own_batch_cancels()))
