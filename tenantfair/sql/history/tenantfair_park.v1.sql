-- Parking takes tenants that can be granted nothing off the claim's walk.
--
-- The rule: in every snapshot, work that can start has a nudge for its queue or an alarm that is due. Every write
-- that can make work start sooner inserts a nudge or an alarm in its own transaction (tenantfair_nudges). Only
-- claims delete them, one at a time under the policy lock, and only here.

-- The oldest p_limit alarms that are due, and of as many with an expired claim.
CREATE OR REPLACE FUNCTION tenantfair_due_alarms(p_now timestamptz, p_expired_before timestamptz, p_limit integer)
    RETURNS SETOF tenantfair_alarm
    LANGUAGE sql
    STABLE
AS $tenantfair_due_alarms$
    (SELECT * FROM tenantfair_alarm WHERE due_at <= p_now ORDER BY due_at LIMIT p_limit)
    UNION ALL
    (SELECT * FROM tenantfair_alarm WHERE claimed_at < p_expired_before ORDER BY claimed_at LIMIT p_limit)
$tenantfair_due_alarms$;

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
        RETURNING scope_key
    ),
    old_alarm AS (
        DELETE FROM tenantfair_alarm WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM unnest(p_positions) AS wanted (ring_position)
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_alarm WHERE ring_position = wanted.ring_position LIMIT c_most
            ) AS found
        ))
        RETURNING scope_key
    ),
    -- The tenant that a row names may have changed its parent since the row was written.
    turn AS (
        SELECT DISTINCT turn.*
        FROM (
            SELECT scope_key FROM old_nudge
            UNION SELECT scope_key FROM old_alarm
            UNION SELECT (SELECT scope_key FROM tenantfair_schedule WHERE ring_position = wanted.ring_position)
            FROM unnest(p_positions) AS wanted (ring_position)
        ) AS named
        CROSS JOIN tenantfair_turn_of(named.scope_key) AS turn
    ),
    outlook AS MATERIALIZED (
        SELECT turn.*, summary.*
        FROM turn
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
        SELECT ring_position, scope_key, due_at, claimed_at, is_limited FROM outlook
        WHERE is_limited OR due_at IS NOT NULL OR claimed_at IS NOT NULL
    )
    SELECT jsonb_object_agg(ring_position, reason) INTO v_reasons FROM outlook;
    RETURN v_reasons;
END
$tenantfair_park$;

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
