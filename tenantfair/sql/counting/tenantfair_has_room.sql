-- Returns whether this database alone shows that one more run fits. Every single enqueue calls it, so without a quota
-- it does one lookup and no more. A scope of null always has room.
CREATE OR REPLACE FUNCTION tenantfair_has_room(p_scope_key text, p_default integer)
    RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_has_room$
BEGIN
    IF p_default IS NULL OR p_scope_key IS NULL THEN
        PERFORM FROM tenantfair_partition
        WHERE scope_key = p_scope_key AND (max_backlog IS NOT NULL OR moved_to IS NOT NULL);
        IF NOT FOUND THEN
            RETURN true;
        END IF;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM tenantfair_backlogs(ARRAY[p_scope_key], p_default)
        WHERE unfinished >= quota::bigint OR other IS NOT NULL
    );
END
$tenantfair_has_room$;
