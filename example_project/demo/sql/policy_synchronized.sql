-- Whether the domain schedules by tenant, which the certificate needs.
SELECT admission_mode = 'tenant_fair' FROM tenantfair_policy
