-- What this database records about where these tenants are.
SELECT scope_key, moved_to, moving_from, held_on, received FROM tenantfair_placement(%(scope_keys)s::text[])
