-- Reads and writes what a database records about where tenants are (decision 0044).
--
-- Both entry points run as the owner, so a role that may only enqueue needs no rights on the partitions. Unlike a
-- trigger, any role can call them, so each checks its caller's rights on the runs.

CREATE OR REPLACE FUNCTION tenantfair_caller_may(p_table regclass, p_rights text)
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_caller_may$
    -- Not current_user, which is the owner here.
    SELECT has_any_column_privilege(
        coalesce(nullif(current_setting('role'), 'none'), session_user::text)::name, p_table::oid, p_rights
    )
$tenantfair_caller_may$;

-- Returns a row for each of the tenants that has a partition. `received` names the databases that have sent it here.
CREATE OR REPLACE FUNCTION tenantfair_placement(p_scope_keys text[])
    RETURNS TABLE (scope_key text, moved_to text, moving_from text, held_on text, received text[])
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_placement$
BEGIN
    IF NOT (
        tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT'::text)
        OR tenantfair_caller_may('tenantfair_partition'::regclass, 'SELECT'::text)
    ) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN QUERY
    SELECT
        part.scope_key,
        part.moved_to,
        part.moving_from,
        part.move_state ->> 'held_on'::text,
        ARRAY(SELECT jsonb_object_keys(part.move_state -> 'received'::text))
    FROM tenantfair_partition AS part
    WHERE part.scope_key = ANY (p_scope_keys);
END
$tenantfair_placement$;

-- Records that tenants without a partition are on other databases, by the marker that a move leaves behind.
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
