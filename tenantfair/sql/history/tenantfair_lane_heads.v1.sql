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
