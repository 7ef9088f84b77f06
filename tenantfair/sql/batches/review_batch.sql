SELECT tenantfair_review_batch(%(batch_id)s::uuid, %(adds_to)s::integer)
