-- The time one lease ago. A lease that was last renewed before it has expired, whether or not a claim may take it
-- over. Call it in a subquery, so that it runs once for a statement.
CREATE OR REPLACE FUNCTION tenantfair_expired_before()
    RETURNS timestamptz
    LANGUAGE sql
    STABLE
AS $tenantfair_expired_before$
    SELECT statement_timestamp() - make_interval(secs => coalesce(max(lease_seconds), 60)) FROM tenantfair_policy
$tenantfair_expired_before$;
