SELECT tenantfair_has_absorbed()
