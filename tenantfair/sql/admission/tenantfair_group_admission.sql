-- The limits on a group as a whole: those set for its parent, and no defaults.
CREATE OR REPLACE FUNCTION tenantfair_group_admission(
    p_parent tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz,
    OUT room integer, OUT opens_at timestamptz, OUT reason text
)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_group_admission$
DECLARE
    v_free integer;
BEGIN
    IF p_parent.max_active IS NOT NULL THEN
        v_free := p_parent.max_active - cardinality(ARRAY (
            SELECT true FROM tenantfair_holders(p_parent.scope_key) AS member
            CROSS JOIN LATERAL (SELECT FROM tenantfair_admitted(member.scope_key) OFFSET 0) AS admitted
            LIMIT p_parent.max_active
        ));
    END IF;
    SELECT * INTO room, opens_at, reason
    FROM tenantfair_allowance(
        p_parent.paused, v_free, p_parent.rate_micros, coalesce(p_parent.burst, p_policy.burst, 1),
        p_parent.bucket_empty_at, p_now
    );
END
$tenantfair_group_admission$;

-- The members of a group that may have admitted runs. A parent is a member of its own group.
CREATE OR REPLACE FUNCTION tenantfair_holders(p_parent text)
    RETURNS TABLE (scope_key text)
    LANGUAGE sql
    STABLE
AS $tenantfair_holders$
    SELECT holder.scope_key
    FROM (
        SELECT DISTINCT ON (entry.scope_key) entry.scope_key FROM tenantfair_roster AS entry
        WHERE entry.group_key = p_parent AND entry.holds_slots
        ORDER BY entry.scope_key OFFSET 0
    ) AS holder
    WHERE p_parent = (SELECT part.group_key FROM tenantfair_partition AS part WHERE part.scope_key = holder.scope_key)
$tenantfair_holders$;
