SELECT * FROM tenantfair_own_batch_notes(%(batch_id)s::uuid)
