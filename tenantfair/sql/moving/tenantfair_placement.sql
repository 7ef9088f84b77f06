-- Returns a row for each of the tenants that has a partition. `received` names the databases that have sent it here.
-- It runs as the owner, so a role that may only enqueue needs no rights on the partitions (decision 0044).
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
