CREATE INDEX tenantfair_nudge_queue ON tenantfair_nudge (queue_name, ring_position)
    WITH (deduplicate_items = off) WHERE queue_name IS NOT NULL;
CREATE INDEX tenantfair_alarm_due ON tenantfair_alarm (due_at) WHERE due_at IS NOT NULL;
CREATE INDEX tenantfair_alarm_claimed ON tenantfair_alarm (claimed_at) WHERE claimed_at IS NOT NULL;
CREATE INDEX tenantfair_alarm_recheck ON tenantfair_alarm (recheck_since) WHERE recheck_since IS NOT NULL;
