-- Puts the era first in the indexes that are read across tenants. Those by ring position stay: parking deletes a
-- position's rows of every era.
DROP INDEX tenantfair_nudge_queue, tenantfair_alarm_due, tenantfair_alarm_claimed, tenantfair_alarm_recheck;

-- As for the other indexes of nudges, the condition is always true, and keeps other queries from using this index.
CREATE INDEX tenantfair_nudge_era ON tenantfair_nudge (era, ring_position)
    WITH (deduplicate_items = off) WHERE num_nulls(era) = 0;
CREATE INDEX tenantfair_nudge_queue ON tenantfair_nudge (era, queue_name, ring_position)
    WITH (deduplicate_items = off) WHERE queue_name IS NOT NULL;
CREATE INDEX tenantfair_alarm_due ON tenantfair_alarm (era, due_at) WHERE due_at IS NOT NULL;
CREATE INDEX tenantfair_alarm_claimed ON tenantfair_alarm (era, claimed_at) WHERE claimed_at IS NOT NULL;
CREATE INDEX tenantfair_alarm_recheck ON tenantfair_alarm (era, recheck_since) WHERE recheck_since IS NOT NULL;
