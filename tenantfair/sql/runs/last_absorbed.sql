SELECT tenantfair_last_absorbed()
