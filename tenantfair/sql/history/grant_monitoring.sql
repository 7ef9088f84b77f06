-- Gives existing roles their rights on the tables that came with monitoring. A role that may update the policy is a
-- worker's or an operator's; one that may update runs can act on many of them.
DO $grants$
DECLARE
    c_reports CONSTANT text := 'tenantfair_activitybucket, tenantfair_failurebucket, tenantfair_survey, tenantfair_workerstatus';
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT wanted.rights, wanted.tables, CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM (
            VALUES
                ('tenantfair_policy'::regclass, 'SELECT', 'SELECT', c_reports || ', tenantfair_auditentry'),
                ('tenantfair_policy', 'UPDATE', 'INSERT, UPDATE, DELETE', c_reports),
                ('tenantfair_run', 'UPDATE', 'SELECT, INSERT, UPDATE', 'tenantfair_auditentry')
        ) AS wanted (older_table, older_right, rights, tables)
        JOIN pg_class ON pg_class.oid = wanted.older_table
        JOIN aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
            ON held.privilege_type = wanted.older_right
    LOOP
        EXECUTE format('GRANT %s ON %s TO %s', v_grant.rights, v_grant.tables, v_grant.role);
    END LOOP;
END
$grants$;
