-- Records that tenants without a partition are on other databases, by the marker that a move leaves behind.
-- It runs as the owner, so a role that may only enqueue needs no rights on the partitions (decision 0044).
CREATE OR REPLACE FUNCTION tenantfair_mark_elsewhere(p_scope_keys text[], p_aliases text[])
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_mark_elsewhere$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO tenantfair_partition (scope_key, moved_to, paused, own_pause)
    SELECT marked.scope_key, marked.alias, true, false
    FROM unnest(p_scope_keys, p_aliases) AS marked (scope_key, alias)
    WHERE marked.alias IS NOT NULL
    -- The order in which a commit creates partitions.
    ORDER BY marked.scope_key COLLATE "C"
    ON CONFLICT DO NOTHING;
END
$tenantfair_mark_elsewhere$;
