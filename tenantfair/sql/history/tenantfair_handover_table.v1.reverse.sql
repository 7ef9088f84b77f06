ALTER TABLE tenantfair_pending DROP COLUMN serial_key;
DROP TABLE tenantfair_handover;
