-- Replaces some tenants' rows on the roster of p_parent (null: of their own groups) by those that their work needs now.
-- Like parking it is ONE statement: it either allows for a write, or cannot see the rows that the write has added.
CREATE OR REPLACE FUNCTION tenantfair_refresh(
    p_parent text, p_scopes text[], p_policy tenantfair_policy, p_request tenantfair_request
)
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_refresh$
DECLARE
    -- Bounds the cost of one call. A member with more rows gets a timer that is due.
    c_most CONSTANT integer := 1024;
BEGIN
    WITH named AS MATERIALIZED (
        SELECT coalesce(p_parent, (found.tenant).group_key) AS group_key, wanted.scope_key, found.tenant
        FROM (SELECT DISTINCT unnest(p_scopes)) AS wanted (scope_key)
        LEFT JOIN LATERAL (
            SELECT part AS tenant FROM tenantfair_partition AS part WHERE part.scope_key = wanted.scope_key LIMIT 1
        ) AS found ON true
    ),
    old AS (
        DELETE FROM tenantfair_roster WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM named
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_roster
                WHERE group_key = named.group_key AND scope_key = named.scope_key AND num_nulls(scope_key) = 0
                -- A member that is leaving its group has locked its rows.
                LIMIT c_most FOR UPDATE SKIP LOCKED
            ) AS found
        ))
        RETURNING group_key, scope_key
    ),
    member AS (
        SELECT * FROM named WHERE (tenant).group_key = group_key
    ),
    left_over AS (
        INSERT INTO tenantfair_roster (group_key, scope_key, ready_at)
        SELECT group_key, scope_key, p_request.now FROM old GROUP BY group_key, scope_key HAVING count(*) = c_most
    ),
    slots AS (
        INSERT INTO tenantfair_roster (group_key, scope_key, holds_slots)
        SELECT group_key, scope_key, true FROM member WHERE tenantfair_holds_slots(scope_key)
    )
    INSERT INTO tenantfair_roster (
        group_key, scope_key, is_queued, queue_name, due_at, ready_at, reason, claimed_at, line, queue_sets, is_for_rest, turn
    )
    SELECT member.group_key, member.scope_key, work.*, entry.*
    FROM member
    CROSS JOIN LATERAL (
        SELECT is_queued, coalesce(queue_name, ''), min(due_at), min(ready_at) AS ready_at, reason, claimed_at
        FROM tenantfair_tenant_work(member.tenant, p_policy, p_request.now, p_request.expired_before)
        GROUP BY is_queued, queue_name, reason, claimed_at, ready_at <= p_request.now
    ) AS work
    LEFT JOIN LATERAL (SELECT * FROM tenantfair_places(member.tenant) WHERE work.ready_at <= p_request.now) AS entry ON true;
END
$tenantfair_refresh$;
