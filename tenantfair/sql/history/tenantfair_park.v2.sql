-- Parking takes tenants that can be granted nothing off the claim's walk.
--
-- The rule: in every snapshot, work that can start has a nudge for its queue or an alarm that is due. Every write
-- that can make work start sooner inserts a nudge or an alarm in its own transaction (tenantfair_nudges). Only
-- claims delete them, one at a time under the policy lock, and only in this file.

-- The oldest p_limit due alarms of each kind: timers, expired claims and rechecks.
CREATE OR REPLACE FUNCTION tenantfair_due_alarms(p_now timestamptz, p_expired_before timestamptz, p_limit integer)
    RETURNS SETOF tenantfair_alarm
    LANGUAGE sql
    STABLE
AS $tenantfair_due_alarms$
    (SELECT * FROM tenantfair_alarm WHERE due_at > 'epoch' AND due_at <= p_now ORDER BY due_at LIMIT p_limit)
    UNION ALL
    (SELECT * FROM tenantfair_alarm WHERE claimed_at < p_expired_before ORDER BY claimed_at LIMIT p_limit)
    UNION ALL
    (SELECT * FROM tenantfair_alarm WHERE recheck_since IS NOT NULL ORDER BY recheck_since LIMIT p_limit)
$tenantfair_due_alarms$;

-- A position's alarms that say a limit holds it back. Each enqueue of a future run adds an alarm, so only 32 are read.
CREATE OR REPLACE FUNCTION tenantfair_limited_alarms(p_position bigint)
    RETURNS TABLE (is_limited boolean)
    LANGUAGE sql
    STABLE
AS $tenantfair_limited_alarms$
    SELECT * FROM (SELECT alarm.is_limited FROM tenantfair_alarm AS alarm WHERE alarm.ring_position = p_position LIMIT 32) AS alarm
    WHERE alarm.is_limited
$tenantfair_limited_alarms$;

-- Whether a tenant's own limits, or a parent's limits on its group, admit nothing until a transaction writes.
CREATE OR REPLACE FUNCTION tenantfair_is_full(p_scope text, p_policy tenantfair_policy, p_now timestamptz)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_is_full$
BEGIN
    RETURN EXISTS (
        SELECT FROM tenantfair_partition AS part
        WHERE part.scope_key = p_scope AND 'infinity' = CASE
            WHEN part.group_key IS NULL THEN (SELECT opens_at FROM tenantfair_admission(part, p_policy, p_now))
            ELSE (tenantfair_group_admission(part, p_policy, p_now)).opens_at
        END
    );
END
$tenantfair_is_full$;

-- Replaces the nudges and alarms of some positions by those that their work needs now: a nudge for each queue in
-- which a run can start, and one alarm for the rest. Returns the limit that holds back each position's due work.
--
-- It is ONE statement, and so one snapshot. A write and its nudge become visible together: either this statement
-- sees the write and allows for it, or it cannot see, and so cannot delete, the nudge.
CREATE OR REPLACE FUNCTION tenantfair_park(
    p_positions bigint[], p_policy tenantfair_policy, p_now timestamptz, p_expired_before timestamptz
)
    RETURNS jsonb
    LANGUAGE plpgsql
AS $tenantfair_park$
DECLARE
    -- Bounds the cost of one call. Rows that are left over bring the position here again.
    c_most CONSTANT integer := 1024;
    v_reasons jsonb;
    v_moved   text[];
BEGIN
    -- step: park
    WITH old_nudge AS (
        DELETE FROM tenantfair_nudge WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM unnest(p_positions) AS wanted (ring_position)
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_nudge WHERE ring_position > 0 AND ring_position = wanted.ring_position
                LIMIT c_most
            ) AS found
        ))
        RETURNING scope_key, ring_position
    ),
    old_alarm AS (
        DELETE FROM tenantfair_alarm WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM unnest(p_positions) AS wanted (ring_position)
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_alarm WHERE ring_position = wanted.ring_position LIMIT c_most
            ) AS found
        ))
        RETURNING scope_key, ring_position
    ),
    -- The tenant that a row names may have changed its parent since the row was written.
    turn AS (
        SELECT turn.*, named.scope_key AS named, named.ring_position <> turn.ring_position AS has_moved
        FROM (
            SELECT * FROM old_nudge
            UNION SELECT * FROM old_alarm
            UNION SELECT (SELECT scope_key FROM tenantfair_schedule WHERE ring_position = wanted.ring_position), ring_position
            FROM unnest(p_positions) AS wanted (ring_position)
        ) AS named
        CROSS JOIN tenantfair_turn_of(named.scope_key) AS turn
    ),
    outlook AS MATERIALIZED (
        SELECT turn.*, summary.*
        FROM (SELECT DISTINCT ring_position, scope_key FROM turn) AS turn
        CROSS JOIN LATERAL (
            SELECT
                array_agg(coalesce(work.queue_name, '')) FILTER (WHERE work.ready_at <= p_now) AS queues,
                min(work.ready_at) FILTER (WHERE work.ready_at > p_now AND isfinite(work.ready_at)) AS due_at,
                min(work.claimed_at) AS claimed_at,
                bool_or(work.reason IS NOT NULL) AS is_limited,
                min(work.reason) FILTER (WHERE work.due_at <= p_now) AS reason
            FROM tenantfair_work(turn.scope_key, p_policy, p_now, p_expired_before) AS work
        ) AS summary
    ),
    new_nudge AS (
        INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
        SELECT DISTINCT ring_position, scope_key, unnest(queues) FROM outlook
    ),
    new_alarm AS (
        INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at, claimed_at, is_limited)
        SELECT
            ring_position, scope_key, due_at, claimed_at,
            -- Also at a cap with nothing queued, so that the next enqueue leaves the tenant off the walk.
            is_limited OR queues IS NULL AND claimed_at IS NOT NULL AND tenantfair_is_full(scope_key, p_policy, p_now)
        FROM outlook
        WHERE is_limited OR due_at IS NOT NULL OR claimed_at IS NOT NULL
    )
    SELECT jsonb_object_agg(ring_position, reason), ARRAY (SELECT named FROM turn WHERE has_moved)
    INTO v_reasons, v_moved
    FROM outlook;
    IF v_moved <> '{}' THEN
        -- A write that overlapped the change may have missed the roster of the new group.
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT turn.ring_position, moved.scope_key
        FROM unnest(v_moved) AS moved (scope_key)
        CROSS JOIN tenantfair_turn_of(moved.scope_key) AS turn
        WHERE CASE
            WHEN tenantfair_is_unlisted(moved.scope_key, 'infinity', p_policy, p_now, p_expired_before)
                THEN tenantfair_enlist(moved.scope_key)
        END;
    END IF;
    RETURN v_reasons;
END
$tenantfair_park$;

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

-- Does the same for the timers that are due. It passes over needed ones for as long as most are needless.
CREATE OR REPLACE FUNCTION tenantfair_drop_timers(p_now timestamptz)
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_drop_timers$
DECLARE
    v_row      record;
    v_needless tid[] := '{}';
    v_needed   integer := 0;
BEGIN
    FOR v_row IN
        SELECT alarm.ctid, is_needless FROM tenantfair_alarm AS alarm, tenantfair_needless(ring_position, scope_key)
        WHERE due_at > 'epoch' AND due_at <= p_now ORDER BY due_at LIMIT 8192
    LOOP
        IF v_row.is_needless THEN
            v_needless := v_needless || v_row.ctid;
        ELSE
            v_needed := v_needed + 1;
            EXIT WHEN v_needed > 8 + cardinality(v_needless);
        END IF;
    END LOOP;
    DELETE FROM tenantfair_alarm WHERE ctid = ANY (v_needless);
END
$tenantfair_drop_timers$;

-- Whether parking p_positions, which returned p_reasons, followed a tenant to another position.
CREATE OR REPLACE FUNCTION tenantfair_has_moved(p_positions bigint[], p_reasons jsonb)
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_has_moved$
    SELECT (p_reasons - p_positions::text[] <> '{}') IS TRUE
$tenantfair_has_moved$;

-- The positions that a call parks before it lends, because it may never visit a borrower: those with 64 nudges, and
-- those with a nudge for a tenant that now takes its turn elsewhere and may be below its share.
CREATE OR REPLACE FUNCTION tenantfair_untidy_positions()
    RETURNS bigint[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_untidy_positions$
BEGIN
    RETURN ARRAY (
        SELECT ring.ring_position
        -- Writes nudge every queue, so theirs are the nudges that an empty set of queues sees.
        FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') AS ring
        CROSS JOIN LATERAL (
            SELECT count(*) AS nudges, array_agg(DISTINCT scope_key) AS scopes
            FROM (
                SELECT scope_key FROM tenantfair_nudge
                WHERE ring_position > 0 AND ring_position = ring.ring_position LIMIT 64
            ) AS nudge
        ) AS named
        WHERE named.nudges = 64 OR EXISTS (
            SELECT FROM unnest(named.scopes) AS tenant (scope_key)
            WHERE ring.ring_position <> (SELECT turn.ring_position FROM tenantfair_turn_of(tenant.scope_key) AS turn)
        )
    );
END
$tenantfair_untidy_positions$;
