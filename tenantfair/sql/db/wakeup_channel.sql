-- The domain's channel, or NULL if the search path leads to no run table.
SELECT 'tenantfair_' || to_regclass('tenantfair_run')::oid::text
