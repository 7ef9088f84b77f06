-- The lanes in which a tenant has queued runs, and when the first run of each is due.
CREATE OR REPLACE FUNCTION tenantfair_lanes(p_scope text)
    RETURNS TABLE (queue_name text, priority smallint, wake_at timestamptz)
    LANGUAGE sql
    STABLE
AS $tenantfair_lanes$
    SELECT lane.queue_name, lane.priority, lane.wake_at FROM tenantfair_lane_heads(p_scope) AS lane
$tenantfair_lanes$;
