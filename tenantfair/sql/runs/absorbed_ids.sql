SELECT tenant, ids FROM tenantfair_absorbed_ids(%(known)s::text[])
