-- Triggers that nudge a tenant for the writes that the fold does not see, and check the options that were written.
-- None asks whether the tenant is parked: a claim may be parking it at this moment.
--
-- They run as the owner, so writers need no rights on the nudges; and only for their own tables, because any role can
-- attach a trigger function to a table of its own. The options are checked here because a CHECK is parsed again at
-- every grant.

-- A run was given back, rescheduled, woken or poisoned, or its lease was set back. Claims and heartbeats do not fire it.
CREATE OR REPLACE FUNCTION tenantfair_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_run_changed$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.ring_position, NEW.scope_key FROM tenantfair_turn_of(NEW.scope_key) AS turn;
    IF NOT FOUND AND OLD.finished_at IS NULL THEN
        -- This transaction enqueued the tenant's first run, and its fold will create the position.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    RETURN NULL;
END
$tenantfair_run_changed$;

CREATE OR REPLACE TRIGGER tenantfair_run_changed
    AFTER UPDATE ON tenantfair_run
    FOR EACH ROW
    WHEN (NEW.claim_token IS NULL AND NEW.finished_at IS NULL OR NEW.claimed_at < OLD.claimed_at)
    EXECUTE FUNCTION tenantfair_run_changed();

-- A tenant's options changed. The group that it left is nudged too, because it may have free slots now.
CREATE OR REPLACE FUNCTION tenantfair_partition_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_partition_changed$
BEGIN
    IF TG_RELID <> 'tenantfair_partition'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_partition alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.weight NOT BETWEEN 1 AND 256 OR NOT tenantfair_rate_is_well_formed(NEW.rate, NEW.rate_micros, NEW.burst) THEN
        RAISE EXCEPTION 'a weight is 1..256, a burst is 1..100000, and a rate comes with its microseconds per token'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_partition_options', TABLE = 'tenantfair_partition';
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.ring_position, changed.scope_key
    FROM (SELECT NEW.scope_key UNION SELECT OLD.group_key) AS changed (scope_key)
    CROSS JOIN tenantfair_turn_of(changed.scope_key) AS turn
    WHERE TG_OP = 'UPDATE';
    -- step: note_join
    IF TG_OP = 'UPDATE' AND NEW.group_key IS NOT NULL AND NEW.group_key IS DISTINCT FROM OLD.group_key THEN
        -- The fold orders this commit with those of the tenant's finishes, which may free a slot of the group.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    RETURN NULL;
END
$tenantfair_partition_changed$;

CREATE OR REPLACE FUNCTION tenantfair_rate_is_well_formed(p_rate text, p_micros bigint, p_burst integer)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_rate_is_well_formed$
    SELECT (p_rate IS NULL) = (p_micros IS NULL)
        AND (p_micros BETWEEN 1::bigint AND 86400000000) IS NOT FALSE
        AND (p_burst BETWEEN 1 AND 100000) IS NOT FALSE
$tenantfair_rate_is_well_formed$;

CREATE OR REPLACE TRIGGER tenantfair_partition_changed
    AFTER INSERT OR UPDATE OF max_active, weight, rate, rate_micros, burst, paused, group_key
    ON tenantfair_partition
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_partition_changed();

-- A limit of the domain changed: nudges the tenants that a limit holds back. No claim can be parking one now, because
-- this transaction holds the policy row. A switch of the mode nudges every tenant, since legacy claims drop nudges.
CREATE OR REPLACE FUNCTION tenantfair_policy_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_policy_changed$
BEGIN
    IF TG_RELID <> 'tenantfair_policy'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_policy alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.share NOT IN ('starts', 'slots')
        OR NEW.lease_recovery NOT IN ('automatic', 'manual')
        OR NOT tenantfair_rate_is_well_formed(NEW.rate, NEW.rate_micros, NEW.burst)
        OR jsonb_typeof(NEW.paused_queues) <> 'array'
        OR jsonb_typeof(NEW.queue_caps) <> 'object'
        OR NEW.queue_caps @? 'strict $.* ? (@.type() != "number" || @ < 1 || @ > 2147483647)'::jsonpath
    THEN
        RAISE EXCEPTION 'the share, the lease recovery, the default rate, the paused queues or the queue caps are not valid'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_policy_options', TABLE = 'tenantfair_policy';
    END IF;
    -- As text: an operator for varchar that another role creates in this schema would run as the owner.
    IF NEW.admission_mode::text = 'tenant_fair' AND OLD.admission_mode::text IS DISTINCT FROM 'tenant_fair' THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT turn.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
        CROSS JOIN tenantfair_turn_of(ring.scope_key) AS turn
        WHERE ring.in_ring;
    ELSIF (NEW.max_active, NEW.rate_micros, NEW.burst, NEW.paused_queues, NEW.queue_caps)
        IS DISTINCT FROM (OLD.max_active, OLD.rate_micros, OLD.burst, OLD.paused_queues, OLD.queue_caps)
    THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT ring_position, scope_key FROM tenantfair_alarm WHERE is_limited;
    END IF;
    RETURN NULL;
END
$tenantfair_policy_changed$;

CREATE OR REPLACE TRIGGER tenantfair_policy_changed
    AFTER INSERT OR UPDATE OF
        admission_mode, max_active, share, rate, rate_micros, burst, paused_queues, queue_caps, lease_recovery
    ON tenantfair_policy
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_policy_changed();

-- Django's flush truncates only the tables of models; this empties the claim's own with them.
CREATE OR REPLACE FUNCTION tenantfair_ring_truncated()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_ring_truncated$
BEGIN
    IF TG_RELID <> 'tenantfair_schedule'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_schedule alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    TRUNCATE tenantfair_nudge, tenantfair_alarm, tenantfair_cursor;
    RETURN NULL;
END
$tenantfair_ring_truncated$;

CREATE OR REPLACE TRIGGER tenantfair_ring_truncated
    AFTER TRUNCATE ON tenantfair_schedule
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_ring_truncated();
