SELECT passed, created FROM tenantfair_follow_up(%(after)s::bigint)
