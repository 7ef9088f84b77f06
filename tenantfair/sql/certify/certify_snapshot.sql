-- This transaction's snapshot; no row unless the domain is in mode tenant_fair.
SELECT pg_current_snapshot()::text FROM tenantfair_policy WHERE admission_mode = 'tenant_fair'
