-- Records each change of the policy and of a tenant's limits in tenantfair_auditentry. A claim writes none of the
-- columns that fire these triggers.

-- Who is making this change: the name that the transaction has set, or else the role that is logged in.
CREATE OR REPLACE FUNCTION tenantfair_actor()
    RETURNS text
    LANGUAGE sql
    STABLE
AS $tenantfair_actor$
    SELECT coalesce(nullif(current_setting('tenantfair.actor', true), ''), 'role:' || session_user::text)
$tenantfair_actor$;

-- Its arguments are the action, and then the columns to compare. It runs as the owner, so a role that may change a
-- limit needs no right on the entries. Polymorphic functions are qualified, or an exact overload would win.
CREATE OR REPLACE FUNCTION tenantfair_audit()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_audit$
DECLARE
    -- A new tenant is compared with the defaults.
    c_old CONSTANT jsonb := coalesce(pg_catalog.to_jsonb(OLD), '{"weight": 1, "paused": false}');
    c_new CONSTANT jsonb := pg_catalog.to_jsonb(NEW);
BEGIN
    IF TG_RELID NOT IN ('tenantfair_policy'::regclass::oid, 'tenantfair_partition'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for the policy and the partitions alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    INSERT INTO tenantfair_auditentry (at, actor, action, scope_key, before, after)
    SELECT
        clock_timestamp(), tenantfair_actor(), TG_ARGV[0], c_new ->> 'scope_key',
        pg_catalog.jsonb_object_agg(field, c_old -> field), pg_catalog.jsonb_object_agg(field, c_new -> field)
    FROM pg_catalog.unnest(TG_ARGV[1:]) AS field
    WHERE c_old ->> field IS DISTINCT FROM c_new ->> field
    HAVING count(*) > 0;
    RETURN NULL;
END
$tenantfair_audit$;

CREATE OR REPLACE TRIGGER tenantfair_policy_audit
    AFTER UPDATE OF
        admission_mode, max_active, lease_seconds, max_attempts, scan_budget, share, rate, burst, queue_caps, paused,
        paused_queues, paused_tasks, lease_recovery, reaper_enabled, reaper_dry_run_only
    ON tenantfair_policy
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_audit(
        'policy',
        'admission_mode', 'max_active', 'lease_seconds', 'max_attempts', 'scan_budget', 'share', 'rate', 'burst',
        'queue_caps', 'paused', 'paused_queues', 'paused_tasks', 'lease_recovery', 'reaper_enabled', 'reaper_dry_run_only'
    );

CREATE OR REPLACE TRIGGER tenantfair_partition_audit
    AFTER UPDATE OF max_active, weight, rate, burst, paused, paused_until, group_key, max_backlog ON tenantfair_partition
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_audit(
        'limits', 'max_active', 'weight', 'rate', 'burst', 'paused', 'paused_until', 'own_pause', 'group_key', 'max_backlog'
    );

-- The condition keeps a tenant's first enqueue from calling the function.
CREATE OR REPLACE TRIGGER tenantfair_partition_audit_insert
    AFTER INSERT ON tenantfair_partition
    FOR EACH ROW
    WHEN (num_nonnulls(NEW.max_active, NEW.rate, NEW.burst, NEW.group_key, NEW.max_backlog) > 0 OR NEW.weight <> 1 OR NEW.paused)
    EXECUTE FUNCTION tenantfair_audit(
        'limits', 'max_active', 'weight', 'rate', 'burst', 'paused', 'paused_until', 'group_key', 'max_backlog'
    );
