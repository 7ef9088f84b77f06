-- The admitted runs of one tenant: those that hold a slot under its cap.
CREATE OR REPLACE FUNCTION tenantfair_admitted(p_scope text)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admitted$
    SELECT * FROM tenantfair_admitted_since(p_scope, '-infinity')
$tenantfair_admitted$;
