-- A handover with a queue is a place (sql/places/). It has these facts about its run, which may be deleted meanwhile.
-- `end_key` is its tenantfair_end_key, which also stands for its task and unique key.
-- A handover without a key or a queue says that a batch, or a run that was due at `due_at`, waits for a place.
ALTER TABLE tenantfair_handover
    ADD COLUMN queue_name text,
    ADD COLUMN claimed_by text,
    ADD COLUMN end_key    text COLLATE "C",
    ADD COLUMN batch_id   uuid,
    ADD COLUMN due_at     timestamptz,
    ADD COLUMN held_until timestamptz;

-- On an expression, so that no other index can serve a tenant's lookup.
CREATE INDEX tenantfair_handover_place ON tenantfair_handover ((scope_key || ''), end_key) WHERE queue_name IS NOT NULL;
