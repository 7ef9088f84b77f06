-- A recheck is an alarm for runs that a limit probably holds back. Its `due_at` is the epoch, so it is always due.
-- Claims take rechecks apart from the timers, in the order in which they were written.
ALTER TABLE tenantfair_alarm ADD COLUMN recheck_since timestamptz;

CREATE INDEX tenantfair_alarm_recheck ON tenantfair_alarm (recheck_since) WHERE recheck_since IS NOT NULL;
