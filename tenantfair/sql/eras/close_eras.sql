SELECT tenantfair_close_eras()
