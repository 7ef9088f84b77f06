-- Lets a transaction add up its own notes of one scope without reading all of them (tenantfair_own_delta).
-- `place` is the order of a session's notes. `total`, where it is set, is the sum of the scope's deltas up to that note.
ALTER TABLE tenantfair_pending ADD COLUMN place bigint, ADD COLUMN total bigint;

CREATE SEQUENCE tenantfair_pending_place CACHE 1000;

-- Another role than the table's owner may be migrating. An identity column would need no such step, but its sequence
-- would be unlogged like the table, and the doctor examines every identity.
DO $$
BEGIN
    EXECUTE format(
        'ALTER SEQUENCE tenantfair_pending_place OWNER TO %s',
        (SELECT relowner::regrole FROM pg_class WHERE oid = 'tenantfair_pending'::regclass)
    );
END
$$;

ALTER SEQUENCE tenantfair_pending_place OWNED BY tenantfair_pending.place;

ALTER TABLE tenantfair_pending ALTER COLUMN place SET DEFAULT nextval('tenantfair_pending_place');

-- In place of the index on xid alone, under the name that processes of 0.2.0 look for.
CREATE INDEX tenantfair_pending_xid ON tenantfair_pending (xid, scope_key, place);
