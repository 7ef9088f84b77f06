-- The limits that all tenants share, by queue, for the functions that are not given the policy.
CREATE OR REPLACE FUNCTION tenantfair_queue_limits()
    RETURNS jsonb
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_limits$
BEGIN
    RETURN coalesce((SELECT queue_limits FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1), '{}');
END
$tenantfair_queue_limits$;
