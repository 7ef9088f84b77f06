SELECT tenantfair_recorded_ends(%(scope_key)s::text)
