-- Records that these tenants are on those databases, unless they have a partition here by now.
SELECT tenantfair_mark_elsewhere(%(scope_keys)s::text[], %(aliases)s::text[])
