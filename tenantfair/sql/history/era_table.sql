-- While an old snapshot is open, deleted nudges and alarms stay in their indexes. So each row has an era, which leads
-- those indexes, and readers look only in the open eras. internals/claim.md has the rules.

-- At most one row. It is read backwards, because behind an old snapshot dead versions pile up before the newest.
CREATE TABLE tenantfair_era (
    -- The era that new rows get.
    newest  bigint PRIMARY KEY,
    -- All open eras, from the newest to era 0, which is never closed.
    open    bigint[] NOT NULL,
    -- How many rows the server had counted as deleted when the newest era began, and how many have been moved into it.
    began   bigint NOT NULL,
    carried bigint NOT NULL DEFAULT 0
)
WITH (vacuum_truncate = off);

ALTER TABLE tenantfair_nudge ADD COLUMN era bigint NOT NULL DEFAULT 0;
ALTER TABLE tenantfair_alarm ADD COLUMN era bigint NOT NULL DEFAULT 0;

-- Workers need no rights on the table. Backups do, and so does the owner of the older tables if another role migrates.
DO $grants$
DECLARE
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT held.privilege_type, CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM pg_class
        CROSS JOIN aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
        WHERE pg_class.oid = 'tenantfair_nudge'::regclass
    LOOP
        EXECUTE format('GRANT %s ON tenantfair_era TO %s', v_grant.privilege_type, v_grant.role);
    END LOOP;
END
$grants$;
