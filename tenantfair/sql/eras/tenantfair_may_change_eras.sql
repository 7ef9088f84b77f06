-- Takes the lock for changing the eras if it is free, and if the transaction gets a new snapshot for each statement.
-- The session must be one that may sweep, because the callers run as the owner.
CREATE OR REPLACE FUNCTION tenantfair_may_change_eras()
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_may_change_eras$
DECLARE
    c_caller CONSTANT name := coalesce(nullif(current_setting('role'), 'none')::name, session_user);
BEGIN
    RETURN current_setting('transaction_isolation') = 'read committed'
        AND has_table_privilege(c_caller, 'tenantfair_nudge'::regclass::oid, 'DELETE'::text)
        AND pg_try_advisory_xact_lock('tenantfair_era'::regclass::oid::integer, -1);
END
$tenantfair_may_change_eras$;
