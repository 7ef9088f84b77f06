-- What Django's models cannot say about the tables.

-- Positions are handed out by the database alone, in order, for life.
ALTER TABLE tenantfair_schedule
    ALTER COLUMN ring_position ADD GENERATED ALWAYS AS IDENTITY;

ALTER TABLE tenantfair_schedule
    ADD CONSTRAINT tenantfair_schedule_partition
    FOREIGN KEY (scope_key) REFERENCES tenantfair_partition (scope_key) ON DELETE CASCADE;

-- Rows that are rewritten at every claim or commit: room for HOT updates, and an eager vacuum.
ALTER TABLE tenantfair_policy SET (fillfactor = 10, autovacuum_vacuum_threshold = 200, autovacuum_vacuum_scale_factor = 0);
ALTER TABLE tenantfair_partition SET (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02);
ALTER TABLE tenantfair_schedule SET (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02);
-- Claimed rows leave dead entries at the head of their queue; each later claim steps over them until vacuum.
-- Of a row beyond 2 kB, payloads leave the row until 768 bytes are left, not 2 kB: what is in the row is written
-- again by each claim, heartbeat and outcome.
ALTER TABLE tenantfair_run
    SET (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, toast_tuple_target = 768);
-- Each claim and outcome adds an entry beside the run's others, for a row version that moved: without room there, a full
-- page is searched for dead ones again and again.
ALTER INDEX tenantfair_run_pkey SET (fillfactor = 50);
ALTER INDEX tenantfair_run_run_id_key SET (fillfactor = 50);

INSERT INTO tenantfair_policy (id) VALUES (1) ON CONFLICT DO NOTHING;
