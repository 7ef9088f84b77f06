SELECT tenantfair_cancel_batches(%(scope_key)s::text, %(batch_ids)s::uuid[])
