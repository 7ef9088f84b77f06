-- What holds a slot under one tenant's cap: its admitted runs, and the places of its cancelled ones.
CREATE OR REPLACE FUNCTION tenantfair_admitted(p_scope text)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admitted$
    SELECT * FROM tenantfair_admitted_since(p_scope, '-infinity')
$tenantfair_admitted$;

-- The same. A caller that has found none claimed before
-- p_since, in the same snapshot, says so, and the dead entries there are not read again.
CREATE OR REPLACE FUNCTION tenantfair_admitted_since(p_scope text, p_since timestamptz)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admitted_since$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.claim_token IS NOT NULL
        AND run.claimed_at >= p_since
    UNION ALL
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.wake_at IS NOT NULL
    UNION ALL
    SELECT queue_name FROM tenantfair_place WHERE scope_key = p_scope
$tenantfair_admitted_since$;
