-- A limit of the domain changed: nudges the tenants that a limit holds back. No claim can be parking one now, because
-- this transaction holds the policy row. A switch of the mode nudges every tenant, since legacy claims drop nudges.
CREATE OR REPLACE FUNCTION tenantfair_policy_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_policy_changed$
DECLARE
    v_queue  text;
    v_queues jsonb;
BEGIN
    IF TG_RELID <> 'tenantfair_policy'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_policy alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.share NOT IN ('starts', 'slots')
        OR NEW.lease_recovery NOT IN ('automatic', 'manual')
        OR NOT tenantfair_rate_is_well_formed(NEW.rate, NEW.rate_micros, NEW.burst)
        OR jsonb_typeof(NEW.paused_queues) <> 'array'
        OR NOT tenantfair_queue_caps_are_well_formed(NEW.queue_caps)
        OR NOT tenantfair_queue_rates_are_well_formed(NEW.queue_rates, false)
    THEN
        RAISE EXCEPTION 'the share, the lease recovery, the default rate, the paused queues, the queue caps or the queue rates are not valid'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_policy_options', TABLE = 'tenantfair_policy';
    END IF;
    -- As text: an operator for varchar that another role creates in this schema would run as the owner.
    IF NEW.admission_mode::text = 'tenant_fair' AND OLD.admission_mode::text IS DISTINCT FROM 'tenant_fair' THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT turn.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
        CROSS JOIN tenantfair_turn_of(ring.scope_key) AS turn
        WHERE ring.in_ring;
        PERFORM tenantfair_enlist(ring.scope_key) FROM tenantfair_schedule AS ring WHERE ring.in_ring;
    ELSIF (NEW.max_active, NEW.rate_micros, NEW.burst, NEW.queue_caps, NEW.queue_rates)
        IS DISTINCT FROM (OLD.max_active, OLD.rate_micros, OLD.burst, OLD.queue_caps, OLD.queue_rates)
        OR jsonb_typeof(OLD.paused_queues) <> 'array'
    THEN
        v_queues := '[""]';
    ELSE
        FOR v_queue IN SELECT name FROM jsonb_array_elements_text(OLD.paused_queues) AS name WHERE NOT NEW.paused_queues ? name LOOP
            v_queues := tenantfair_with_queue(v_queues, v_queue);
        END LOOP;
    END IF;
    IF v_queues IS NOT NULL THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
        SELECT ring_position, scope_key, jsonb_array_elements_text(v_queues) FROM tenantfair_alarm WHERE is_limited
        -- Those of a queue that nobody claims would pile up.
        EXCEPT
        SELECT ring_position, scope_key, queue_name FROM tenantfair_nudge WHERE queue_name <> ''::text AND v_queues ? queue_name;
        PERFORM tenantfair_enlist_for(scope_key, v_queues, NULL::timestamptz)
        FROM tenantfair_roster WHERE reason IS NOT NULL GROUP BY scope_key;
    END IF;
    RETURN NULL;
END
$tenantfair_policy_changed$;

CREATE OR REPLACE TRIGGER tenantfair_policy_changed
    AFTER INSERT OR UPDATE OF
        admission_mode, max_active, share, rate, rate_micros, burst, paused_queues, queue_caps, queue_rates, lease_recovery
    ON tenantfair_policy
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_policy_changed();
