-- Gives existing roles their rights on the tables that came after 0.2.0, by the rights that they hold on older tables.
-- A null stands for each right that a role holds.
DO $grants$
DECLARE
    c_write CONSTANT text := 'SELECT, INSERT, UPDATE, DELETE';
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT
            coalesce(wanted.rights, held.privilege_type) AS rights,
            wanted.new_table,
            CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM (
            VALUES
                ('tenantfair_run'::regclass, NULL, NULL, 'tenantfair_batch'),
                ('tenantfair_run', 'SELECT', 'SELECT', 'tenantfair_progress'),
                -- A role that may update the policy is a worker's or an operator's.
                ('tenantfair_policy', 'UPDATE', c_write, 'tenantfair_progress'),
                -- Roles that could inspect a group or claim for it can do so afterwards.
                ('tenantfair_partition', 'SELECT', 'SELECT', 'tenantfair_roster'),
                ('tenantfair_nudge', 'DELETE', c_write, 'tenantfair_roster')
        ) AS wanted (older_table, older_right, rights, new_table)
        JOIN pg_class ON pg_class.oid = wanted.older_table
        JOIN aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
            ON held.privilege_type = coalesce(wanted.older_right, held.privilege_type)
    LOOP
        EXECUTE format('GRANT %s ON %I TO %s', v_grant.rights, v_grant.new_table, v_grant.role);
    END LOOP;
END
$grants$;
