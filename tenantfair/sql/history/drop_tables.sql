-- Drops all tables for `migrate tenantfair zero`, and with them their triggers. Like Django's DeleteModel, it also
-- drops the project's foreign keys and views on them.
DROP TABLE
    tenantfair_absorbed, tenantfair_activitybucket, tenantfair_alarm, tenantfair_auditentry, tenantfair_batch,
    tenantfair_cursor, tenantfair_era, tenantfair_failurebucket, tenantfair_handover, tenantfair_nudge,
    tenantfair_partition, tenantfair_pending, tenantfair_periodictask, tenantfair_periodictick, tenantfair_policy,
    tenantfair_progress, tenantfair_roster, tenantfair_run, tenantfair_schedule, tenantfair_survey,
    tenantfair_workerstatus
    CASCADE;
