SELECT tenantfair_has_batches()
