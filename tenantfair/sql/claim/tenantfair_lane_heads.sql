-- The order of one tenant's queued runs: higher priority first, then the earlier due time, then the lower id.
--
-- A lane is the runs of one queue and one priority. Each lane is read from its start, so runs that are not due, and
-- queues that are full or not served, cost one index lookup however many runs they hold.
--
-- `num_nulls(tenant_admitted_at) = 1` is the condition of the lane index. Spelled IS NULL, it would also let a plan
-- filter the index tenantfair_run_queued, which has no lanes.

-- The lanes in which a tenant has queued runs, and the first run of each.
CREATE OR REPLACE FUNCTION tenantfair_lane_heads(p_scope text)
    RETURNS TABLE (queue_name text, priority smallint, wake_at timestamptz, id bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_lane_heads$
    WITH RECURSIVE lane AS (
        (
            SELECT run.queue_name, run.priority, run.wake_at, run.id FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.wake_at IS NOT NULL AND num_nulls(run.tenant_admitted_at) = 1
            ORDER BY run.queue_name, run.priority, run.wake_at, run.id
            LIMIT 1
        )
        UNION ALL
        SELECT next.*
        FROM lane
        CROSS JOIN LATERAL (
            SELECT run.queue_name, run.priority, run.wake_at, run.id FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.wake_at IS NOT NULL AND num_nulls(run.tenant_admitted_at) = 1
                AND (run.queue_name, run.priority) > (lane.queue_name, lane.priority)
            ORDER BY run.queue_name, run.priority, run.wake_at, run.id
            LIMIT 1
        ) AS next
    )
    SELECT * FROM lane
$tenantfair_lane_heads$;

-- The lanes in which a tenant has queued runs, and when the first run of each is due.
CREATE OR REPLACE FUNCTION tenantfair_lanes(p_scope text)
    RETURNS TABLE (queue_name text, priority smallint, wake_at timestamptz)
    LANGUAGE sql
    STABLE
AS $tenantfair_lanes$
    SELECT lane.queue_name, lane.priority, lane.wake_at FROM tenantfair_lane_heads(p_scope) AS lane
$tenantfair_lanes$;
