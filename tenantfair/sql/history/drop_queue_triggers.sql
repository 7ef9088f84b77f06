-- Drops the triggers of tenantfair_queues_changed.v1, for the reverse of its migration.
DROP TRIGGER tenantfair_queues_changed ON tenantfair_policy;
DROP TRIGGER tenantfair_queues_audit ON tenantfair_policy;
