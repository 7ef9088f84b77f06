-- The order of one tenant's queued runs: higher priority first, then the earlier due time, then the lower id.
--
-- A lane is the runs of one queue and one priority. Each lane is read from its start, so runs that are not due, and
-- queues that are full or not served, cost one index lookup however many runs they hold.
--
-- `num_nulls(tenant_admitted_at) = 1` is the condition of the lane index. Spelled IS NULL, it would also let a plan
-- filter the index tenantfair_run_queued, which has no lanes.

-- The lanes in which a tenant has queued runs, and when the first run of each is due.
CREATE OR REPLACE FUNCTION tenantfair_lanes(p_scope text)
    RETURNS TABLE (queue_name text, priority smallint, wake_at timestamptz)
    LANGUAGE sql
    STABLE
AS $tenantfair_lanes$
    WITH RECURSIVE lane AS (
        (
            SELECT run.queue_name, run.priority, run.wake_at FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.wake_at IS NOT NULL AND num_nulls(run.tenant_admitted_at) = 1
            ORDER BY run.queue_name, run.priority, run.wake_at
            LIMIT 1
        )
        UNION ALL
        SELECT next.*
        FROM lane
        CROSS JOIN LATERAL (
            SELECT run.queue_name, run.priority, run.wake_at FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.wake_at IS NOT NULL AND num_nulls(run.tenant_admitted_at) = 1
                AND (run.queue_name, run.priority) > (lane.queue_name, lane.priority)
            ORDER BY run.queue_name, run.priority, run.wake_at
            LIMIT 1
        ) AS next
    )
    SELECT * FROM lane
$tenantfair_lanes$;

-- The first p_limit due runs, in order, of those that the request's queues and the queues' own limits allow.
CREATE OR REPLACE FUNCTION tenantfair_queue_head(
    p_scope text, p_policy tenantfair_policy, p_request tenantfair_request, p_limit integer
)
    RETURNS TABLE (id bigint, version tid, wake_at timestamptz, is_poison boolean)
    LANGUAGE sql
    STABLE
AS $tenantfair_queue_head$
    SELECT head.id, head.version, head.wake_at, head.claim_attempts >= p_request.max_attempts
    FROM (
        SELECT
            run.*,
            lane.priority,
            lane.room,
            row_number() OVER (
                PARTITION BY lane.queue_name ORDER BY lane.priority DESC, run.wake_at, run.id ROWS CURRENT ROW
            ) AS place_in_queue
        FROM (
            SELECT lane.*, tenantfair_queue_room(p_scope, lane.queue_name, p_policy) AS room
            FROM tenantfair_lanes(p_scope) AS lane
            WHERE lane.wake_at <= p_request.now AND (lane.queue_name = ANY (p_request.queues)) IS NOT FALSE
            OFFSET 0
        ) AS lane
        CROSS JOIN LATERAL (
            SELECT run.id, run.ctid AS version, run.wake_at, run.claim_attempts FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.queue_name = lane.queue_name AND run.priority = lane.priority
                AND run.wake_at <= p_request.now AND num_nulls(run.tenant_admitted_at) = 1
            ORDER BY run.wake_at, run.id
            LIMIT least(p_limit, lane.room)
        ) AS run
    ) AS head
    WHERE head.place_in_queue <= head.room
    ORDER BY head.priority DESC, head.wake_at, head.id
    LIMIT p_limit
$tenantfair_queue_head$;
