-- Whether row-level security hides runs from this role.
SELECT row_security_active('tenantfair_run')
