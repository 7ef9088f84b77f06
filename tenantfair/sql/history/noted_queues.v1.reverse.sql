ALTER TABLE tenantfair_pending DROP COLUMN queue_name;
