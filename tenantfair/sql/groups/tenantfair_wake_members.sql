-- Refreshes, before a visit, the members that time has changed: at most p_limit for each kind of timer. Returns whether
-- more may be due. Members that hold no slot any more are refreshed too, so that they do not make counting dearer.
CREATE OR REPLACE FUNCTION tenantfair_wake_members(
    p_parent tenantfair_partition, p_limit integer, p_policy tenantfair_policy, p_request tenantfair_request
)
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_wake_members$
DECLARE
    c_due CONSTANT text[] := ARRAY (
        SELECT timer.scope_key FROM (VALUES (false), (true)) AS kind (is_queued)
        CROSS JOIN LATERAL (
            SELECT scope_key FROM tenantfair_roster
            WHERE group_key = p_parent.scope_key AND is_queued = kind.is_queued AND line IS NULL AND ready_at <= p_request.now
            ORDER BY ready_at LIMIT p_limit
        ) AS timer
        UNION ALL
        (
            SELECT scope_key FROM tenantfair_roster
            WHERE group_key = p_parent.scope_key AND claimed_at < p_request.expired_before
            ORDER BY claimed_at LIMIT p_limit
        )
    );
    v_freed text[];
BEGIN
    IF p_parent.max_active IS NOT NULL OR p_policy.share = 'slots' THEN
        -- As far as tenantfair_group_admission and tenantfair_running read.
        v_freed := ARRAY (
            SELECT holder.scope_key
            FROM (
                SELECT scope_key FROM tenantfair_roster WHERE group_key = p_parent.scope_key AND holds_slots
                ORDER BY scope_key LIMIT greatest(p_parent.max_active, 256)::bigint + p_limit
            ) AS holder
            WHERE NOT tenantfair_holds_slots(holder.scope_key)
            LIMIT p_limit
        );
    END IF;
    -- The parent too: a write that overlapped the joining of its first member has not enlisted it.
    PERFORM tenantfair_refresh(p_parent.scope_key, c_due || v_freed || p_parent.scope_key, p_policy, p_request);
    RETURN cardinality(c_due) >= p_limit;
END
$tenantfair_wake_members$;
