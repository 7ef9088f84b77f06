-- Locks the partitions of the walk's positions in (p_after, p_until], in order, until it has found p_limit that wait for
-- a turn. The others are borrowers, which it adds to those of the call. It does not read a borrower again.
CREATE OR REPLACE FUNCTION tenantfair_read_ring(
    p_call tenantfair_call, p_after bigint, p_until bigint, p_limit integer,
    OUT waiting tenantfair_visit[], OUT borrowers tenantfair_visit[]
)
    LANGUAGE plpgsql
AS $tenantfair_read_ring$
DECLARE
    c_walk     CONSTANT tenantfair_request := p_call.walk;
    c_by_slots CONSTANT boolean := (p_call.policy).share = 'slots';
    -- Only loans need the exact number of a borrower's live claims.
    c_is_exact CONSTANT boolean := (p_call.request).demand > p_call.reserve;
    v_queues   text[] := c_walk.queues;
    v_skipped  bigint[] := p_call.passed;
    v_visit    tenantfair_visit;
    c_positions NO SCROLL CURSOR FOR
        SELECT
            ring.ring_position, scheduled.scope_key, part.partition,
            part.scope_key IS NULL AND scheduled.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at,
            -- Nudges pile up on a tenant that always has work, so a visit that finds too many parks it.
            part.scope_key IS NOT NULL AND NOT tenantfair_is_borrower(part.running, part.weight) AND EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(nudge.era) = 0
                    AND nudge.ring_position = ring.ring_position
                OFFSET tenantfair_untidy_nudges() - 1
            )
        FROM tenantfair_ring(p_after, p_until, v_queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS scheduled ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE
                    WHEN NOT c_by_slots THEN NULL
                    WHEN group_key IS NOT NULL THEN tenantfair_running(scope_key, c_walk)
                    ELSE cardinality(ARRAY (
                        SELECT true FROM tenantfair_live_claims(scheduled.scope_key, c_walk)
                        LIMIT CASE WHEN NOT c_is_exact THEN weight END
                    ))
                END AS running
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN scheduled.scope_key AND scheduled.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE v_skipped = '{}' OR ring.ring_position NOT IN (SELECT unnest(v_skipped));
BEGIN
    -- Gives the cursor a unique name, which none of the caller's cursors has.
    c_positions := NULL;
    IF v_queues IS NULL AND (p_call.policy).queue_limits <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues((p_call.policy).queue_limits);
    END IF;
    IF c_by_slots AND p_call.borrowers <> '{}' THEN
        v_skipped := v_skipped || ARRAY (SELECT ring_position FROM unnest(p_call.borrowers));
    END IF;
    waiting := '{}';
    borrowers := p_call.borrowers;
    -- Row by row, because each row that is read locks a partition.
    OPEN c_positions;
    WHILE (cardinality(waiting) < p_limit) IS NOT FALSE LOOP
        FETCH c_positions INTO v_visit;
        EXIT WHEN NOT FOUND;
        IF tenantfair_is_borrower(v_visit.running, v_visit.weight) THEN
            borrowers := borrowers || v_visit;
        ELSE
            waiting := waiting || v_visit;
        END IF;
    END LOOP;
    CLOSE c_positions;
END
$tenantfair_read_ring$;

-- A borrower has at least as many live claims as its weight. There are none unless slots are shared.
CREATE OR REPLACE FUNCTION tenantfair_is_borrower(p_running integer, p_weight integer)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_is_borrower$
    SELECT (p_running >= p_weight) IS TRUE
$tenantfair_is_borrower$;

-- One ring position that a call inspects.
CREATE TYPE tenantfair_visit AS (
    ring_position bigint,
    scope_key     text COLLATE "C",
    -- The locked partition row. Null if another session has it, or if the position no longer takes turns.
    partition     tid,
    is_skipped    boolean,
    weight        integer,
    -- Live claims; counted only where the workers' slots are shared.
    running       integer,
    lent_at       timestamptz,
    is_untidy     boolean
);
