-- The work of p_members (null: all) under the limits of their parent.
--
-- If the roster has more than 32 members, its first rows stand for them. The answer can then be too early, until a
-- visit has refreshed those rows.
CREATE OR REPLACE FUNCTION tenantfair_work_in_group(
    p_parent tenantfair_partition, p_members text[], p_policy tenantfair_policy, p_now timestamptz,
    p_expired_before timestamptz
)
    RETURNS TABLE (
        is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text, claimed_at timestamptz
    )
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_work_in_group$
DECLARE
    c_most     CONSTANT integer := 32;
    v_group    record := tenantfair_group_admission(p_parent, p_policy, p_now);
    v_is_large boolean := false;
BEGIN
    IF p_members IS NULL THEN
        p_members := tenantfair_listed(p_parent.scope_key, c_most + 1);
        v_is_large := cardinality(p_members) > c_most;
        p_members := CASE WHEN NOT v_is_large THEN array_remove(p_members, p_parent.scope_key) END || p_parent.scope_key;
    END IF;
    RETURN QUERY
    SELECT
        work.is_queued,
        work.queue_name,
        work.due_at,
        CASE WHEN limited.applies THEN greatest(work.ready_at, v_group.opens_at) ELSE work.ready_at END,
        CASE
            WHEN NOT limited.applies OR work.reason = 'paused' THEN work.reason
            WHEN v_group.reason = 'rate_limited' THEN coalesce(work.reason, v_group.reason)
            ELSE coalesce(v_group.reason, work.reason)
        END,
        work.claimed_at
    FROM (
        SELECT own.*
        FROM unnest(p_members) AS wanted (scope_key)
        CROSS JOIN LATERAL (
            SELECT member FROM tenantfair_partition AS member WHERE member.scope_key = wanted.scope_key LIMIT 1
        ) AS found
        CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_tenant_work(found.member, p_policy, p_now, p_expired_before) OFFSET 0
        ) AS own
        WHERE (found.member).group_key = p_parent.scope_key
        UNION ALL
        SELECT * FROM (SELECT * FROM tenantfair_roster_work(p_parent.scope_key, p_now, p_expired_before) OFFSET 0) AS first
        WHERE v_is_large
    ) AS work
    CROSS JOIN LATERAL (SELECT work.is_queued OR p_parent.paused AND work.claimed_at IS NULL) AS limited (applies);
END
$tenantfair_work_in_group$;

-- The first p_limit members on a group's roster. One index lookup finds each, however many rows it has.
CREATE OR REPLACE FUNCTION tenantfair_listed(p_parent text, p_limit integer)
    RETURNS text[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_listed$
BEGIN
    RETURN ARRAY (
        WITH RECURSIVE listed AS (
            (
                SELECT scope_key FROM tenantfair_roster WHERE group_key = p_parent AND num_nulls(scope_key) = 0
                ORDER BY scope_key LIMIT 1
            )
            UNION ALL
            SELECT next.scope_key
            FROM listed
            CROSS JOIN LATERAL (
                SELECT scope_key FROM tenantfair_roster
                WHERE group_key = p_parent AND scope_key > listed.scope_key AND num_nulls(scope_key) = 0
                ORDER BY scope_key LIMIT 1
            ) AS next
        )
        SELECT scope_key FROM listed LIMIT p_limit
    );
END
$tenantfair_listed$;

-- A few rows that stand for the work of all members on a roster, as tenantfair_tenant_work would return them: the head
-- of each line, the first timers, the oldest claim, and the oldest work that a member's own limit holds back.
CREATE OR REPLACE FUNCTION tenantfair_roster_work(p_parent text, p_now timestamptz, p_expired_before timestamptz)
    RETURNS TABLE (
        is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text, claimed_at timestamptz
    )
    LANGUAGE sql
    STABLE
AS $tenantfair_roster_work$
    SELECT
        head.is_queued, nullif(head.queue_name, ''), least(head.due_at, p_now), least(head.ready_at, p_now), NULL::text,
        NULL::timestamptz
    FROM tenantfair_lines(p_parent) AS head
    WHERE tenantfair_line_serves(head, NULL)
    UNION ALL
    SELECT kind.is_queued, NULL, timer.due_at, timer.ready_at, timer.reason, NULL
    FROM (VALUES (false), (true)) AS kind (is_queued)
    CROSS JOIN LATERAL (
        SELECT * FROM tenantfair_roster AS timer
        WHERE timer.group_key = p_parent AND timer.is_queued = kind.is_queued AND timer.line IS NULL
            AND timer.ready_at IS NOT NULL
        ORDER BY timer.ready_at LIMIT 1
    ) AS timer
    UNION ALL
    SELECT
        false, NULL, claim.expired_at, claim.expired_at, NULL, CASE WHEN claim.expired_at IS NULL THEN claim.claimed_at END
    FROM (
        SELECT claim.claimed_at, CASE WHEN claim.claimed_at < p_expired_before THEN claim.claimed_at END AS expired_at
        FROM tenantfair_roster AS claim
        WHERE claim.group_key = p_parent AND claim.claimed_at IS NOT NULL
        ORDER BY claim.claimed_at LIMIT 1
    ) AS claim
    UNION ALL
    (
        SELECT held.is_queued, nullif(held.queue_name, ''), held.due_at, held.ready_at, held.reason, NULL
        FROM tenantfair_roster AS held
        WHERE held.group_key = p_parent AND held.reason IS NOT NULL
        ORDER BY held.due_at LIMIT 1
    )
$tenantfair_roster_work$;
