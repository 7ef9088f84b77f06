-- The rule of tenantfair.tenants.validate_tenant; NULL, the tenantless scope, is well formed.
CREATE OR REPLACE FUNCTION tenantfair_tenant_is_well_formed(p_tenant_id text)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
    PARALLEL SAFE
AS $tenantfair_tenant_is_well_formed$
    SELECT p_tenant_id IS NULL
        OR (
            octet_length(p_tenant_id) <= 255
            AND p_tenant_id IS NFC NORMALIZED
            AND p_tenant_id COLLATE "C"
                ~ '^(?!.*[\u0001-\u001f\u007f-\u009f])[^\u0020\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000](.*[^\u0020\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000])?$'
        )
$tenantfair_tenant_is_well_formed$;
