-- Lets a transaction add up its own notes of one scope without reading all of them (tenantfair_own_delta).
-- `place` is the order of a session's notes. `total`, where it is set, is the sum of the scope's deltas up to that note.
ALTER TABLE tenantfair_pending ADD COLUMN place bigint, ADD COLUMN total bigint;

CREATE SEQUENCE tenantfair_pending_place CACHE 1000 OWNED BY tenantfair_pending.place;

ALTER TABLE tenantfair_pending ALTER COLUMN place SET DEFAULT nextval('tenantfair_pending_place');

DROP INDEX tenantfair_pending_xid;

CREATE INDEX tenantfair_pending_xid ON tenantfair_pending (xid, scope_key, place);
