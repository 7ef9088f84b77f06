SELECT passed, created FROM tenantfair_follow_up_on(%(ids)s::bigint[])
