-- A row is updated up to once a second, so the pages keep room for new versions.
ALTER TABLE tenantfair_progress SET (
    fillfactor = 50,
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_scale_factor = 0,
    vacuum_truncate = off
);

-- A role that may read runs may read their progress. One that may update the policy is a worker's or an operator's.
DO $grants$
DECLARE
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT wanted.rights, CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM (
            VALUES
                ('tenantfair_run'::regclass, 'SELECT', 'SELECT'),
                ('tenantfair_policy', 'UPDATE', 'SELECT, INSERT, UPDATE, DELETE')
        ) AS wanted (older_table, older_right, rights)
        JOIN pg_class ON pg_class.oid = wanted.older_table
        JOIN aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
            ON held.privilege_type = wanted.older_right
    LOOP
        EXECUTE format('GRANT %s ON tenantfair_progress TO %s', v_grant.rights, v_grant.role);
    END LOOP;
END
$grants$;
