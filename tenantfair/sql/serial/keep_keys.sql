SELECT tenantfair_keep_keys(%(tokens)s::uuid[], %(are_executing)s::boolean)
