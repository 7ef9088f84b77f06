-- Locks the partitions of the positions in (p_after, p_until], and returns them in order. It stops after p_limit
-- positions that are no borrowers. With p_borrowers, it returns only the borrowers.
--
-- p_share is the policy's, or 'loans' where slots are shared and the call may lend. Only then is the count of a
-- borrower's live claims exact.
CREATE OR REPLACE FUNCTION tenantfair_scan(
    p_after bigint, p_until bigint, p_limit integer, p_borrowers boolean, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
AS $tenantfair_scan$
DECLARE
    v_queues text[] := p_request.queues;
    -- The borrowers that tenantfair_walk_sets keeps from this walk.
    c_passed CONSTANT bigint[] := nullif(current_setting('tenantfair.passed', true), '')::bigint[];
    v_visit  tenantfair_visit;
    v_visits tenantfair_visit[] := '{}';
    v_others integer := 0;
    c_positions NO SCROLL CURSOR FOR
        SELECT
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at,
            -- Nudges pile up on a tenant that always has work, so a visit that finds 64 parks it. Before a loan,
            -- tenantfair_untidy_positions has seen to that.
            NOT p_borrowers AND part.scope_key IS NOT NULL AND NOT tenantfair_is_borrower(part.running, part.weight)
            AND EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(nudge.era) = 0
                    AND nudge.ring_position = ring.ring_position
                OFFSET 63
            )
        FROM tenantfair_ring(p_after, p_until, v_queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS place ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE
                    WHEN p_share = 'starts' THEN NULL
                    WHEN group_key IS NOT NULL THEN tenantfair_running(scope_key, p_request)
                    -- A turn passes a borrower, however many claims it has.
                    ELSE cardinality(ARRAY (
                        SELECT true FROM tenantfair_live_claims(place.scope_key, p_request)
                        LIMIT CASE WHEN p_share <> 'loans' THEN weight END
                    ))
                END AS running
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE CASE
            WHEN (ring.ring_position = ANY (c_passed)) IS NOT TRUE THEN true
            -- One of its runs may have ended since, and a tenant below its share is never passed.
            WHEN p_share <> 'starts' THEN NOT tenantfair_is_borrower(part.running, part.weight)
            ELSE part.weight > tenantfair_running(place.scope_key, ROW(NULL, p_request.expired_before, 1, 1, NULL, NULL))
        END;
BEGIN
    -- Gives the cursor a unique name, which none of the caller's cursors has.
    c_positions := NULL;
    IF v_queues IS NULL AND tenantfair_queue_limits() <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues(tenantfair_queue_limits());
    END IF;
    -- Row by row, because each row that is read locks a partition.
    OPEN c_positions;
    WHILE (v_others < p_limit) IS NOT FALSE LOOP
        FETCH c_positions INTO v_visit;
        EXIT WHEN NOT FOUND;
        IF tenantfair_is_borrower(v_visit.running, v_visit.weight) THEN
            v_visits := v_visits || v_visit;
        ELSIF NOT p_borrowers THEN
            v_visits := v_visits || v_visit;
            v_others := v_others + 1;
        END IF;
    END LOOP;
    CLOSE c_positions;
    RETURN v_visits;
END
$tenantfair_scan$;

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
