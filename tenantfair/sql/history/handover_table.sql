-- The serial keys that a worker has to look at again. It has no unique index, so no writer waits for another.
CREATE TABLE tenantfair_handover (
    scope_key   text COLLATE "C" NOT NULL,
    serial_key  text COLLATE "C" NOT NULL,
    -- Until this time no run gets the key.
    not_before  timestamptz NOT NULL DEFAULT '-infinity',
    -- The run that was cancelled or deleted while it executed, and the token of that attempt.
    run_id      uuid,
    claim_token uuid
)
WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0, vacuum_truncate = off);

CREATE INDEX tenantfair_handover_key ON tenantfair_handover (scope_key, serial_key, not_before);

-- A publication of all tables refuses deletions from a table without an identity.
ALTER TABLE tenantfair_handover REPLICA IDENTITY FULL;

-- The key that the fold is to pass on. An empty one stands for all keys of the tenant.
ALTER TABLE tenantfair_pending ADD COLUMN serial_key text COLLATE "C";

-- Workers need no rights on the table. Backups do, and so does the owner of the older tables if another role migrates.
DO $grants$
DECLARE
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT held.privilege_type, CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM pg_class
        CROSS JOIN aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
        WHERE pg_class.oid = 'tenantfair_absorbed'::regclass
    LOOP
        EXECUTE format('GRANT %s ON tenantfair_handover TO %s', v_grant.privilege_type, v_grant.role);
    END LOOP;
END
$grants$;
