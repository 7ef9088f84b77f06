ALTER TABLE tenantfair_nudge ALTER COLUMN era SET DEFAULT 0;
ALTER TABLE tenantfair_alarm ALTER COLUMN era SET DEFAULT 0;

DROP INDEX
    tenantfair_nudge_era, tenantfair_nudge_queue, tenantfair_alarm_due, tenantfair_alarm_claimed, tenantfair_alarm_recheck;
