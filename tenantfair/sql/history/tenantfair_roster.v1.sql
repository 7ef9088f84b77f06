-- The roster parks the members of a group, as nudges and alarms park its position, so that no claim reads them all.
--
-- The rule: in every snapshot, a member whose own limits let work start has a place in line or a timer that is due,
-- and one with admitted runs has a row that says so. The group's limits are applied when the roster is read.
-- A write that nudges a member also enlists it, and a claim refreshes the members that it has looked at.

-- Whether a tenant has runs that count against a cap or a share.
CREATE OR REPLACE FUNCTION tenantfair_holds_slots(p_scope text)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_holds_slots$
BEGIN
    RETURN coalesce(
        (SELECT true FROM tenantfair_run WHERE scope_key = p_scope AND claim_token IS NOT NULL ORDER BY claimed_at LIMIT 1),
        (SELECT true FROM tenantfair_restartable(p_scope, 'infinity', '-infinity') LIMIT 1),
        false
    );
END
$tenantfair_holds_slots$;

-- Puts a member in line for every queue, or sets a timer if all its new work is due later. It does nothing for other
-- tenants.
CREATE OR REPLACE FUNCTION tenantfair_enlist(p_scope text, p_due_at timestamptz DEFAULT NULL)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_enlist$
DECLARE
    c_member CONSTANT tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope);
    v_holds  boolean;
BEGIN
    IF c_member.group_key IS NULL THEN
        RETURN false;
    END IF;
    -- Without admitted runs all its work is queued, so a group without room need not look at it.
    v_holds := tenantfair_holds_slots(p_scope);
    IF p_due_at IS NULL THEN
        INSERT INTO tenantfair_roster (group_key, scope_key, is_queued, queue_name, line, queue_sets, is_for_rest, turn)
        SELECT c_member.group_key, p_scope, NOT v_holds, '', place.* FROM tenantfair_places(c_member) AS place;
    ELSE
        INSERT INTO tenantfair_roster (group_key, scope_key, is_queued, due_at, ready_at)
        VALUES (c_member.group_key, p_scope, NOT v_holds, p_due_at, p_due_at);
    END IF;
    IF v_holds THEN
        INSERT INTO tenantfair_roster (group_key, scope_key, holds_slots)
        SELECT c_member.group_key, p_scope, true
        WHERE NOT EXISTS (
            SELECT FROM tenantfair_roster WHERE group_key = c_member.group_key AND scope_key = p_scope AND holds_slots
        );
    END IF;
    RETURN true;
END
$tenantfair_enlist$;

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
    SELECT member.group_key, member.scope_key, work.*, place.*
    FROM member
    CROSS JOIN LATERAL (
        SELECT is_queued, coalesce(queue_name, ''), min(due_at), min(ready_at) AS ready_at, reason, claimed_at
        FROM tenantfair_tenant_work(member.tenant, p_policy, p_request.now, p_request.expired_before)
        GROUP BY is_queued, queue_name, reason, claimed_at, ready_at <= p_request.now
    ) AS work
    LEFT JOIN LATERAL (SELECT * FROM tenantfair_places(member.tenant) WHERE work.ready_at <= p_request.now) AS place ON true;
END
$tenantfair_refresh$;

-- Refreshes, before a visit, the members that time has changed: at most p_limit for each kind of timer. Returns whether
-- more may be due. Members that hold no slot any more are refreshed too, so that they do not make counting dearer.
CREATE OR REPLACE FUNCTION tenantfair_wake_members(
    p_parent tenantfair_partition, p_limit integer, p_policy tenantfair_policy, p_request tenantfair_request
)
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_wake_members$
DECLARE
    c_due CONSTANT text[] := ARRAY (
        SELECT timer.scope_key FROM (VALUES (false), (true)) AS kind (is_queued)
        CROSS JOIN LATERAL (
            SELECT scope_key FROM tenantfair_roster
            WHERE group_key = p_parent.scope_key AND is_queued = kind.is_queued AND line IS NULL AND ready_at <= p_request.now
            ORDER BY ready_at LIMIT p_limit
        ) AS timer
        UNION ALL
        (
            SELECT scope_key FROM tenantfair_roster
            WHERE group_key = p_parent.scope_key AND claimed_at < p_request.expired_before
            ORDER BY claimed_at LIMIT p_limit
        )
    );
    v_freed text[];
BEGIN
    IF p_parent.max_active IS NOT NULL OR p_policy.share = 'slots' THEN
        -- As far as tenantfair_group_admission and tenantfair_running read.
        v_freed := ARRAY (
            SELECT holder.scope_key
            FROM (
                SELECT scope_key FROM tenantfair_roster WHERE group_key = p_parent.scope_key AND holds_slots
                ORDER BY scope_key LIMIT greatest(p_parent.max_active, 256)::bigint + p_limit
            ) AS holder
            WHERE NOT tenantfair_holds_slots(holder.scope_key)
            LIMIT p_limit
        );
    END IF;
    -- The parent too: a write that overlapped the joining of its first member has not enlisted it.
    PERFORM tenantfair_refresh(p_parent.scope_key, c_due || v_freed || p_parent.scope_key, p_policy, p_request);
    RETURN cardinality(c_due) >= p_limit;
END
$tenantfair_wake_members$;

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

-- Whether a member breaks the rule of the roster, or would with work that can start by p_until.
CREATE OR REPLACE FUNCTION tenantfair_is_unlisted(
    p_scope text, p_until timestamptz, p_policy tenantfair_policy, p_now timestamptz, p_expired_before timestamptz
)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_is_unlisted$
DECLARE
    c_member CONSTANT tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope);
BEGIN
    IF c_member.group_key IS NULL THEN
        RETURN false;
    END IF;
    RETURN tenantfair_holds_slots(p_scope) AND NOT EXISTS (
        SELECT FROM tenantfair_roster WHERE group_key = c_member.group_key AND scope_key = p_scope AND holds_slots
    ) OR p_scope <> c_member.group_key AND EXISTS (
        SELECT FROM tenantfair_tenant_work(c_member, p_policy, p_now, p_expired_before) AS work
        WHERE work.ready_at <= p_until AND NOT EXISTS (
            SELECT FROM tenantfair_roster AS entry
            WHERE entry.group_key = c_member.group_key AND entry.scope_key = p_scope AND num_nulls(entry.scope_key) = 0
                AND CASE
                    -- An edit that lifts a limit enlists only the members whose rows have a reason.
                    WHEN entry.line IS NULL THEN entry.claimed_at < p_expired_before OR entry.ready_at <= greatest(
                        p_now, CASE WHEN entry.reason IS NULL THEN work.due_at ELSE work.ready_at END
                    )
                    ELSE entry.is_queued <= work.is_queued AND (entry.queue_name IN ('', work.queue_name)) IS NOT FALSE
                END
        )
    );
END
$tenantfair_is_unlisted$;
