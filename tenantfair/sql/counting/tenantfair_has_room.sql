-- Returns whether this database alone shows that one more run fits, and if so marks it. Every single enqueue calls it,
-- so without a quota it does one lookup and no more. A scope of null always has room.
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
        WHERE CASE
            WHEN unfinished >= quota::bigint OR other IS NOT NULL THEN true
            ELSE NOT tenantfair_mark_backlog(scope, 1, quota::bigint)
        END
    );
END
$tenantfair_has_room$;

-- Does the same without the mark, for a run that may turn out to be a duplicate. Returns the scope's quota, or null if
-- it has none, or 0 if the run may not fit.
CREATE OR REPLACE FUNCTION tenantfair_open_quota(p_scope_key text, p_default integer)
    RETURNS integer
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_open_quota$
BEGIN
    IF p_default IS NULL OR p_scope_key IS NULL THEN
        PERFORM FROM tenantfair_partition
        WHERE scope_key = p_scope_key AND (max_backlog IS NOT NULL OR moved_to IS NOT NULL);
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN (
        SELECT CASE WHEN unfinished >= quota::bigint OR other IS NOT NULL THEN 0 ELSE quota END
        FROM tenantfair_backlogs(ARRAY[p_scope_key], p_default)
    );
END
$tenantfair_open_quota$;
