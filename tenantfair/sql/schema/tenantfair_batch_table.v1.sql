-- Every outcome of a member updates its batch's row, so the pages keep room for new versions.
ALTER TABLE tenantfair_batch SET (fillfactor = 50, vacuum_truncate = off);

-- A role has the same rights on batches as on runs.
DO $grants$
DECLARE
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT held.privilege_type, CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM pg_class, aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
        WHERE pg_class.oid = 'tenantfair_run'::regclass
    LOOP
        EXECUTE format('GRANT %s ON tenantfair_batch TO %s', v_grant.privilege_type, v_grant.role);
    END LOOP;
END
$grants$;
