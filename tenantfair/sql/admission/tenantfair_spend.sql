-- The tenant's bucket after p_admitted more admissions.
CREATE OR REPLACE FUNCTION tenantfair_spend(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz, p_admitted bigint
)
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_spend$
DECLARE
    c_token CONSTANT interval := coalesce(p_tenant.rate_micros, p_policy.rate_micros) * interval '1 microsecond';
BEGIN
    RETURN greatest(p_tenant.bucket_empty_at, p_now - coalesce(p_tenant.burst, p_policy.burst, 1) * c_token)
        + p_admitted * c_token;
END
$tenantfair_spend$;
