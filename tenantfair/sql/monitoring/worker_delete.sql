DELETE FROM tenantfair_workerstatus WHERE id = %(id)s
