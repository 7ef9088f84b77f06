-- Set if the row is the end of a run (tenantfair_run_ended). The rows of one key become runs in the order of their ids.
ALTER TABLE tenantfair_absorbed ADD COLUMN serial_key text COLLATE "C";

CREATE INDEX tenantfair_absorbed_ends ON tenantfair_absorbed (scope_key, serial_key, id) WHERE serial_key IS NOT NULL;
