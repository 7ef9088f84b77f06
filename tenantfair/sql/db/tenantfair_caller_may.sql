-- Whether the caller has a right on a table. Functions that run as the owner ask this because, unlike a trigger, any
-- role can call them.
CREATE OR REPLACE FUNCTION tenantfair_caller_may(p_table regclass, p_rights text)
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_caller_may$
    -- Not current_user, which is the owner here.
    SELECT has_any_column_privilege(
        coalesce(nullif(current_setting('role'), 'none'), session_user::text)::name, p_table::oid, p_rights
    )
$tenantfair_caller_may$;

-- Whether the caller may read one column of the runs. Functions ask this before they show copies of its values.
CREATE OR REPLACE FUNCTION tenantfair_caller_reads(p_column text)
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_caller_reads$
    SELECT has_column_privilege(
        coalesce(nullif(current_setting('role'), 'none'), session_user::text)::name, 'tenantfair_run'::regclass::oid, p_column, 'SELECT'::text
    )
$tenantfair_caller_reads$;
