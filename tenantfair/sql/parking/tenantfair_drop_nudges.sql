-- Deletes the needless nudges after p_after, up to the first that is needed. A bulk cancel leaves such rows, and this
-- is far cheaper than parking. The loop reads one snapshot: a run that it cannot see comes with a row that it cannot see.
CREATE OR REPLACE FUNCTION tenantfair_drop_nudges(p_after bigint)
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_drop_nudges$
DECLARE
    v_row      record;
    v_needless tid[] := '{}';
BEGIN
    FOR v_row IN
        SELECT nudge.ctid, is_needless FROM tenantfair_nudge AS nudge, tenantfair_needless(ring_position, scope_key)
        WHERE ring_position > 0 AND ring_position > p_after ORDER BY ring_position LIMIT 8192
    LOOP
        EXIT WHEN NOT v_row.is_needless;
        v_needless := v_needless || v_row.ctid;
    END LOOP;
    DELETE FROM tenantfair_nudge WHERE ctid = ANY (v_needless);
END
$tenantfair_drop_nudges$;

-- Whether a nudge or an alarm is that of a tenant with no unfinished runs and no group, which parking would just delete.
CREATE OR REPLACE FUNCTION tenantfair_needless(p_position bigint, p_scope text)
    RETURNS TABLE (is_needless boolean)
    LANGUAGE sql
    STABLE
AS $tenantfair_needless$
    SELECT (
        (SELECT ring.scope_key = p_scope AND NOT ring.in_ring FROM tenantfair_schedule AS ring WHERE ring.ring_position = p_position)
        AND (SELECT part.group_key IS NULL FROM tenantfair_partition AS part WHERE part.scope_key = p_scope)
    ) IS TRUE
$tenantfair_needless$;
