-- The claim's own tables. They are not models: their rows follow from the runs, so fixtures
-- must not carry them.

-- A nudge puts a ring position on the claim's walk; a tenant without one is parked. Any transaction inserts, only
-- a claim deletes. There is no unique index and no foreign key, so an insert never waits.
CREATE TABLE tenantfair_nudge (
    ring_position bigint NOT NULL,
    -- The tenant that was written to. The position is its parent's if it has one.
    scope_key     text COLLATE "C" NOT NULL,
    -- '' stands for every queue.
    queue_name    text NOT NULL DEFAULT ''
)
WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0, vacuum_truncate = off);

-- Each condition is always true and is met by one query alone, so no plan can take the other index. Deduplication
-- is off because one live entry would keep the dead ones beside it from being marked.
CREATE INDEX tenantfair_nudge_ring ON tenantfair_nudge (ring_position)
    WITH (deduplicate_items = off) WHERE ring_position > 0;
CREATE INDEX tenantfair_nudge_queue ON tenantfair_nudge (queue_name, ring_position)
    WITH (deduplicate_items = off) WHERE queue_name IS NOT NULL;

-- An alarm says when time alone can make a parked tenant admissible. It is written and deleted like a nudge.
CREATE TABLE tenantfair_alarm (
    ring_position bigint NOT NULL,
    scope_key     text COLLATE "C" NOT NULL,
    -- When a run becomes due or a token arrives.
    due_at        timestamptz,
    -- The oldest live claim. It is compared with each call's cutoff, so a change of the lease needs no nudge.
    claimed_at    timestamptz,
    -- Whether a cap, a rate or a pause holds work back, so that a change of the policy must nudge the tenant.
    is_limited    boolean NOT NULL DEFAULT false
)
WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, vacuum_truncate = off);

CREATE INDEX tenantfair_alarm_ring ON tenantfair_alarm (ring_position) WITH (deduplicate_items = off);
CREATE INDEX tenantfair_alarm_due ON tenantfair_alarm (due_at) WHERE due_at IS NOT NULL;
CREATE INDEX tenantfair_alarm_claimed ON tenantfair_alarm (claimed_at) WHERE claimed_at IS NOT NULL;

-- Without a key, a publication FOR ALL TABLES would refuse deletes.
ALTER TABLE tenantfair_nudge REPLICA IDENTITY FULL;
ALTER TABLE tenantfair_alarm REPLICA IDENTITY FULL;

-- One cursor for each set of queues that workers serve. The cursor for all queues is in the policy row.
CREATE TABLE tenantfair_cursor (
    queues        text[] PRIMARY KEY,
    ring_position bigint NOT NULL,
    laps          bigint NOT NULL,
    -- The last position of this lap. Null until the next call sets it.
    lap_end       bigint,
    -- Starts already made in the turn at ring_position, if that turn is not over.
    turn_used     integer NOT NULL
)
WITH (fillfactor = 10, autovacuum_vacuum_threshold = 200, autovacuum_vacuum_scale_factor = 0);

-- When the first of the noted runs is due. Everything but an enqueue counts as due at once.
ALTER TABLE tenantfair_pending ADD COLUMN due_at timestamptz NOT NULL DEFAULT '-infinity';

-- Roles that could claim or examine before can do so afterwards. That includes the owner of the older tables, whose
-- triggers write here, if another role migrates.
DO $grants$
DECLARE
    v_grant record;
BEGIN
    FOR v_grant IN
        SELECT
            CASE held.privilege_type WHEN 'UPDATE' THEN 'SELECT, INSERT, UPDATE, DELETE' ELSE 'SELECT' END AS rights,
            CASE held.grantee WHEN 0 THEN 'PUBLIC' ELSE held.grantee::regrole::text END AS role
        FROM pg_class
        CROSS JOIN aclexplode(coalesce(pg_class.relacl, acldefault('r', pg_class.relowner))) AS held
        WHERE pg_class.oid = 'tenantfair_policy'::regclass AND held.privilege_type IN ('SELECT', 'UPDATE')
    LOOP
        EXECUTE format(
            'GRANT %s ON tenantfair_nudge, tenantfair_alarm, tenantfair_cursor TO %s', v_grant.rights, v_grant.role
        );
    END LOOP;
END
$grants$;
