-- Whose turn it is: walks the ring from the cursor and divides the demand. Nothing here reads a queued run.

-- Where a lap that begins now ends.
CREATE OR REPLACE FUNCTION tenantfair_lap_end()
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_lap_end$
BEGIN
    RETURN coalesce((SELECT ring_position FROM tenantfair_schedule ORDER BY ring_position DESC LIMIT 1), 0) + 32;
END
$tenantfair_lap_end$;

-- The first position after p_after that has a nudge for one of p_queues.
CREATE OR REPLACE FUNCTION tenantfair_next_in_queues(p_after bigint, p_queues text[])
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_in_queues$
BEGIN
    RETURN (
        SELECT min((
            SELECT nudge.ring_position FROM tenantfair_nudge AS nudge
            WHERE nudge.queue_name = queue.name AND nudge.ring_position > p_after
            ORDER BY nudge.ring_position LIMIT 1
        ))
        FROM unnest(p_queues || ''::text) AS queue (name)
    );
END
$tenantfair_next_in_queues$;

-- The positions in (p_after, p_until] that have a nudge for one of p_queues (null: for any), in order. One index
-- lookup finds each, however many nudges it has.
CREATE OR REPLACE FUNCTION tenantfair_ring(p_after bigint, p_until bigint, p_queues text[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_ring$
    WITH RECURSIVE walk (ring_position) AS (
        SELECT p_after
        UNION ALL
        SELECT CASE
            WHEN p_queues IS NULL THEN (
                SELECT nudge.ring_position FROM tenantfair_nudge AS nudge
                WHERE nudge.ring_position > 0 AND nudge.ring_position > walk.ring_position
                ORDER BY nudge.ring_position LIMIT 1
            )
            ELSE tenantfair_next_in_queues(walk.ring_position, p_queues)
        END
        FROM walk
        WHERE walk.ring_position < p_until
    )
    SELECT walk.ring_position FROM walk WHERE walk.ring_position > p_after AND walk.ring_position <= p_until
$tenantfair_ring$;

-- The live claims of one tenant in the request's queues.
CREATE OR REPLACE FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_live_claims$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
        AND (run.queue_name = ANY (p_request.queues)) IS NOT FALSE
$tenantfair_live_claims$;

-- Counts those of a whole group, up to p_limit.
CREATE OR REPLACE FUNCTION tenantfair_group_running(p_parent text, p_request tenantfair_request, p_limit integer)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_group_running$
BEGIN
    RETURN cardinality(ARRAY (
        SELECT true FROM tenantfair_holders(p_parent) AS member
        CROSS JOIN LATERAL (SELECT FROM tenantfair_live_claims(member.scope_key, p_request) OFFSET 0) AS live
        LIMIT p_limit
    ));
END
$tenantfair_group_running$;

-- The live claims behind one turn. For a group the count stops at the greatest weight, where it is surely a borrower.
CREATE OR REPLACE FUNCTION tenantfair_running(p_scope text, p_request tenantfair_request)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_running$
BEGIN
    RETURN CASE
        WHEN (SELECT true FROM tenantfair_partition WHERE group_key = p_scope ORDER BY member_turn DESC LIMIT 1)
            THEN tenantfair_group_running(p_scope, p_request, 256)
        ELSE (SELECT count(*) FROM tenantfair_live_claims(p_scope, p_request))
    END;
END
$tenantfair_running$;

-- Locks the partitions of the next p_limit positions in (p_after, p_until]: of borrowers, or of all the others.
-- A borrower has at least as many live claims as its weight; there are none unless slots are shared.
CREATE OR REPLACE FUNCTION tenantfair_scan(
    p_after bigint, p_until bigint, p_limit integer, p_borrowers boolean, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql
AS $tenantfair_scan$
BEGIN
    RETURN ARRAY (
        SELECT ROW(
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at, part.is_untidy
        )::tenantfair_visit
        FROM tenantfair_ring(p_after, p_until, p_request.queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS place ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE WHEN p_share = 'slots' THEN tenantfair_running(scope_key, p_request) END AS running,
                -- Nudges pile up on a tenant that always has work, so a visit that finds 64 parks it.
                EXISTS (
                    SELECT FROM tenantfair_nudge AS nudge
                    WHERE nudge.ring_position > 0 AND nudge.ring_position = ring.ring_position OFFSET 63
                ) AS is_untidy
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE (coalesce(part.running, 0) >= coalesce(part.weight, 1)) = p_borrowers
        LIMIT p_limit
    );
END
$tenantfair_scan$;

-- Plans the next visits after the cursor: at most p_limit, and at most once around the ring.
--
-- A turn is as many starts as the tenant's weight, less its live claims where slots are shared. If the demand covers
-- several rounds of the whole ring, up to eight are served at once, and a ring of one gets all of them.
--
-- A lap ends 32 positions after the highest one that existed when it began, so new tenants cannot prolong it for ever.
CREATE OR REPLACE FUNCTION tenantfair_plan_turns(
    p_cursor tenantfair_cursor, p_demand integer, p_limit integer, p_share text, p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_plan_turns$
DECLARE
    -- A turn that is not over comes first.
    c_after  CONSTANT bigint := p_cursor.ring_position - (p_cursor.turn_used > 0)::integer;
    v_visits tenantfair_visit[] := tenantfair_scan(c_after, p_cursor.lap_end, p_limit, false, p_share, p_request);
    c_in_lap CONSTANT integer := cardinality(v_visits);
    v_next_end bigint;
    v_is_whole boolean;
    v_rounds   integer := 1;
    v_visit    tenantfair_visit;
    v_shares   integer[];
BEGIN
    IF c_in_lap < p_limit THEN
        v_next_end := tenantfair_lap_end();
        -- With nothing left in this lap, the next one reaches the tenants beyond its end.
        v_visits := v_visits || tenantfair_scan(
            0, CASE c_in_lap WHEN 0 THEN v_next_end ELSE c_after END, p_limit - c_in_lap, false, p_share, p_request
        );
        v_is_whole := cardinality(v_visits) < p_limit AND (c_in_lap = 0 OR v_next_end - 32 <= p_cursor.lap_end);
        IF v_is_whole AND p_share = 'starts' AND p_cursor.turn_used = 0 AND v_visits <> '{}' THEN
            v_rounds := greatest(1, least(
                CASE WHEN cardinality(v_visits) > 1 THEN 8 END,
                p_demand / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)
            ));
        END IF;
    END IF;
    FOREACH v_visit IN ARRAY v_visits LOOP
        -- A weight that was lowered during a turn leaves it one more start.
        v_shares := v_shares || greatest(1, v_rounds * v_visit.weight - greatest(
            v_visit.running, CASE v_visit.ring_position WHEN p_cursor.ring_position THEN p_cursor.turn_used END
        ));
    END LOOP;
    RETURN ROW(v_visits, v_shares, false, v_is_whole, c_in_lap, v_next_end)::tenantfair_plan;
END
$tenantfair_plan_turns$;

-- The cursor after the visits of a plan. The last turn stays open if the demand was filled before it was over.
CREATE OR REPLACE FUNCTION tenantfair_advance(
    p_cursor tenantfair_cursor, p_plan tenantfair_plan, p_picked tenantfair_picked, p_is_filled boolean
)
    RETURNS tenantfair_cursor
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_advance$
DECLARE
    c_last     CONSTANT integer := p_picked.visited;
    c_position CONSTANT bigint := (p_plan.visits[c_last]).ring_position;
BEGIN
    RETURN ROW(
        p_cursor.queues,
        c_position,
        p_cursor.laps + (c_last > p_plan.in_lap)::integer,
        CASE WHEN c_last > p_plan.in_lap THEN p_plan.next_lap_end ELSE p_cursor.lap_end END,
        CASE
            WHEN NOT p_is_filled OR p_picked.granted[c_last] = p_plan.shares[c_last] THEN 0
            WHEN c_position = p_cursor.ring_position THEN p_picked.granted[c_last] + p_cursor.turn_used
            ELSE p_picked.granted[c_last]
        END
    )::tenantfair_cursor;
END
$tenantfair_advance$;

-- Plans loans: each further start goes to the borrower with the fewest live claims per weight, and among equals to
-- the one whose last loan is the oldest. Loans do not move the cursor.
CREATE OR REPLACE FUNCTION tenantfair_plan_loans(
    p_demand integer, p_limit integer, p_excluded bigint[], p_request tenantfair_request
)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql
AS $tenantfair_plan_loans$
DECLARE
    v_borrowers tenantfair_visit[] := tenantfair_scan(0, tenantfair_lap_end(), NULL, true, 'slots', p_request);
    v_borrower  tenantfair_visit;
    v_plan      tenantfair_plan;
BEGIN
    FOR i IN 1..cardinality(v_borrowers) LOOP
        CONTINUE WHEN (v_borrowers[i]).running <> 256;
        -- The count of a group has stopped here. The rest matters only if another borrower can get as far.
        v_borrower := v_borrowers[i];
        IF (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_borrower.scope_key) IS NOT NULL AND EXISTS (
            SELECT FROM unnest(v_borrowers) AS other
            WHERE other.ring_position <> ALL (p_excluded || v_borrower.ring_position)
                AND (other.running + p_demand) * v_borrower.weight > 256 * other.weight
        ) THEN
            v_borrower.running := tenantfair_group_running(v_borrower.scope_key, p_request, NULL);
            v_borrowers[i] := v_borrower;
        END IF;
    END LOOP;
    SELECT
        coalesce(array_agg(v_borrowers[loan.borrower] ORDER BY loan.first), '{}'),
        array_agg(loan.share ORDER BY loan.first),
        true
    INTO v_plan.visits, v_plan.shares, v_plan.is_loan
    FROM (
        SELECT start.borrower, count(*)::integer AS share, min(start.place) AS first
        FROM (
            SELECT
                borrower.ordinality AS borrower,
                row_number() OVER (
                    ORDER BY (borrower.running + earlier)::float8 / borrower.weight,
                        borrower.lent_at NULLS FIRST, borrower.ring_position
                ) AS place
            FROM unnest(v_borrowers) WITH ORDINALITY AS borrower
            CROSS JOIN generate_series(0, p_demand - 1) AS earlier
            WHERE borrower.ring_position <> ALL (p_excluded)
        ) AS start
        WHERE start.place <= p_demand
        GROUP BY start.borrower
        ORDER BY first
        LIMIT p_limit
    ) AS loan;
    RETURN v_plan;
END
$tenantfair_plan_loans$;
