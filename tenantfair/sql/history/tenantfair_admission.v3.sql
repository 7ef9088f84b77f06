-- The limits on one tenant's own runs.
CREATE OR REPLACE FUNCTION tenantfair_admission(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz
)
    RETURNS TABLE (room integer, opens_at timestamptz, reason text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admission$
    SELECT * FROM tenantfair_admission_since(p_tenant, p_policy, p_now, '-infinity')
$tenantfair_admission$;
