ALTER TABLE tenantfair_pending DROP COLUMN place, DROP COLUMN total;

CREATE INDEX tenantfair_pending_xid ON tenantfair_pending (xid);
