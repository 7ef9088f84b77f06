-- The ids of each tenant's absorbed enqueues, the oldest first. A tenant in p_known is passed with one index search.
CREATE OR REPLACE FUNCTION tenantfair_absorbed_ids(p_known text[])
    RETURNS TABLE (tenant text, ids bigint[])
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_absorbed_ids$
BEGIN
    IF NOT tenantfair_caller_reads('scope_key'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    tenant := (SELECT scope_key FROM tenantfair_absorbed ORDER BY scope_key LIMIT 1);
    WHILE tenant IS NOT NULL LOOP
        IF tenant <> ALL (p_known) THEN
            -- The fence keeps the planner from reading all tenants' rows in the order of their ids.
            ids := ARRAY (SELECT id FROM (SELECT id FROM tenantfair_absorbed WHERE scope_key = tenant OFFSET 0) AS own ORDER BY id);
            RETURN NEXT;
        END IF;
        tenant := (SELECT scope_key FROM tenantfair_absorbed WHERE scope_key > tenant ORDER BY scope_key LIMIT 1);
    END LOOP;
END
$tenantfair_absorbed_ids$;
