UPDATE tenantfair_policy SET leases_spared_up_to = greatest(leases_spared_up_to, %(spared_at)s::timestamptz) WHERE id = 1
