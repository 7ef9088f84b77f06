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

-- The limits on one tenant's own runs. The count stops at the cap. tenantfair_admitted_since explains p_since.
CREATE OR REPLACE FUNCTION tenantfair_admission_since(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz, p_since timestamptz
)
    RETURNS TABLE (room integer, opens_at timestamptz, reason text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admission_since$
    SELECT allowance.*
    FROM (SELECT nullif(coalesce(p_tenant.max_active, p_policy.max_active), 2147483647)) AS own (cap)
    CROSS JOIN LATERAL (
        SELECT own.cap - cardinality(ARRAY (
            SELECT true FROM tenantfair_admitted_since(p_tenant.scope_key, p_since) LIMIT coalesce(own.cap, 0)
        ))
        OFFSET 0
    ) AS slots (free)
    CROSS JOIN tenantfair_allowance(
        p_tenant.paused,
        slots.free,
        coalesce(p_tenant.rate_micros, p_policy.rate_micros),
        coalesce(p_tenant.burst, p_policy.burst, 1),
        p_tenant.bucket_empty_at,
        p_now
    ) AS allowance
$tenantfair_admission_since$;
