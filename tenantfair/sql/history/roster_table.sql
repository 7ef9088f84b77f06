-- The roster says which members of a group a claim has to look at. Like a nudge, a row may be too early and never too
-- late, and an insert never waits. tenantfair_roster.v1 has the rules.
CREATE TABLE tenantfair_roster (
    group_key   text COLLATE "C" NOT NULL,
    scope_key   text COLLATE "C" NOT NULL,
    -- A row of tenantfair_tenant_work. In a line, the queue '' stands for every queue.
    is_queued   boolean NOT NULL DEFAULT false,
    queue_name  text,
    due_at      timestamptz,
    ready_at    timestamptz,
    reason      text,
    claimed_at  timestamptz,
    -- For work that can start: a row of tenantfair_places.
    line        bigint,
    queue_sets  text[],
    is_for_rest boolean,
    turn        bigint,
    -- Set in a row of its own, if the member counts against the group's cap or share.
    holds_slots boolean NOT NULL DEFAULT false
)
WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, vacuum_truncate = off);

-- Each query meets the condition of one index alone, so no plan can read a whole group through another.
CREATE INDEX tenantfair_roster_member ON tenantfair_roster (group_key, scope_key)
    WITH (deduplicate_items = off) WHERE num_nulls(scope_key) = 0;
CREATE INDEX tenantfair_roster_line ON tenantfair_roster (group_key, line, is_queued, queue_name, turn, scope_key)
    WITH (deduplicate_items = off) WHERE line IS NOT NULL;
CREATE INDEX tenantfair_roster_timer ON tenantfair_roster (group_key, is_queued, ready_at)
    WITH (deduplicate_items = off) WHERE line IS NULL AND ready_at IS NOT NULL;
CREATE INDEX tenantfair_roster_claimed ON tenantfair_roster (group_key, claimed_at)
    WITH (deduplicate_items = off) WHERE claimed_at IS NOT NULL;
CREATE INDEX tenantfair_roster_limited ON tenantfair_roster (group_key, due_at)
    WITH (deduplicate_items = off) WHERE reason IS NOT NULL;
CREATE INDEX tenantfair_roster_slots ON tenantfair_roster (group_key, scope_key) WHERE holds_slots;

-- Without a key, a publication FOR ALL TABLES would refuse deletes.
ALTER TABLE tenantfair_roster REPLICA IDENTITY FULL;
