-- Parking takes tenants that can be granted nothing off the claim's walk.
--
-- The rule: in every snapshot, work that can start has a nudge for its queue or an alarm that is due. Every write
-- that can make work start sooner inserts a nudge or an alarm in its own transaction (tenantfair_fold, and
-- triggers such as tenantfair_run_changed). Only claims delete them, one at a time under the policy lock.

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
