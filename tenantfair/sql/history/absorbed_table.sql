-- The enqueues that a run absorbed before its start, until a start has seen them (tenantfair_follow_up_on).
--
-- One row for each key and transaction. `run` has the columns of the run that the enqueue would have inserted. Only
-- functions that run as the owner use the table, so no role needs a right on it.

CREATE TABLE tenantfair_absorbed (
    id          bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    xid         xid8 NOT NULL DEFAULT pg_current_xact_id(),
    scope_key   text COLLATE "C" NOT NULL,
    unique_key  text COLLATE "C" NOT NULL,
    task_path   text NOT NULL,
    run         jsonb NOT NULL,
    -- The transaction's own debounced run, which is to take the key at the commit (tenantfair_take_key).
    keyless_run bigint
)
WITH (
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_scale_factor = 0,
    vacuum_truncate = off
);

CREATE UNIQUE INDEX tenantfair_absorbed_key ON tenantfair_absorbed (scope_key, unique_key, task_path, xid);

COMMENT ON TABLE tenantfair_absorbed IS 'enqueues with a taken unique key that no start has seen yet';
