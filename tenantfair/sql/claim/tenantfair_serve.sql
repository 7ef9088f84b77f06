-- Serves a plan of turns or of loans: picks its runs, leases them, parks the tenants that have nothing left, and
-- moves the cursor. `is_done` then says that another plan of turns would get nothing.
CREATE OR REPLACE FUNCTION tenantfair_serve(p_call tenantfair_call, p_plan tenantfair_plan)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_serve$
DECLARE
    v_made       record;
    v_picked     tenantfair_picked;
    v_members    text[];
    v_parked     bigint[];
    v_reasons    jsonb;
    v_visit      tenantfair_visit;
    v_inspection tenantfair_inspection;
    -- Whether no tenant waits for a turn, apart from those of this plan.
    v_is_last    boolean := p_plan.is_whole IS TRUE;
BEGIN
    IF p_plan.shares IS NULL THEN
        p_call.has_read_all := true;
        p_call.is_done := true;
        RETURN p_call;
    END IF;
    -- step: pick
    v_made := tenantfair_make_picks(p_plan, p_call.demand_left, p_call.policy, p_call.walk, p_call.spare_runs);
    v_picked := v_made.picked;
    p_call.spare_runs := v_made.spare_runs;
    p_call.demand_left := p_call.demand_left - coalesce(cardinality(v_picked.picks), 0);
    IF v_picked.served IS NOT NULL THEN
        -- Read before the rows are updated and get other tids.
        v_members := ARRAY (
            SELECT (SELECT part.scope_key FROM tenantfair_partition AS part WHERE part.ctid = served.partition)
            FROM unnest(v_picked.served) AS served (partition)
        );
    END IF;
    IF v_picked.picks IS NOT NULL OR v_members IS NOT NULL THEN
        -- step: lease
        p_call.outcomes := p_call.outcomes || tenantfair_lease_picks(p_call, p_plan, v_picked, v_members);
    END IF;

    FOR i IN 1..v_picked.visited LOOP
        -- Getting less than its share shows that a tenant has nothing left, unless the demand ran out.
        IF v_picked.is_spent[i] OR (p_plan.visits[i]).is_untidy
            OR v_picked.granted[i] < p_plan.shares[i] AND NOT (p_call.demand_left = 0 AND i = v_picked.visited)
        THEN
            v_parked := v_parked || (p_plan.visits[i]).ring_position;
        END IF;
    END LOOP;
    IF v_parked IS NOT NULL THEN
        v_reasons := tenantfair_park(v_parked, p_call.policy, (p_call.walk).now, (p_call.walk).expired_before);
        v_is_last := v_is_last AND NOT tenantfair_has_moved(v_parked, v_reasons);
    END IF;

    v_inspection.cursor_after := (p_call.cursor).ring_position;
    FOR i IN 1..v_picked.visited LOOP
        v_visit := p_plan.visits[i];
        v_inspection := ROW(
            cardinality(p_call.inspections) + 1, v_visit.ring_position, v_visit.scope_key, v_inspection.cursor_after,
            CASE WHEN p_plan.is_loan THEN v_inspection.cursor_after ELSE v_visit.ring_position END, 'grant', v_picked.granted[i]
        );
        IF v_inspection.outcome_count > 0 THEN
            p_call.grants_left := p_call.grants_left - 1;
        ELSE
            p_call.refused := p_call.refused || v_visit.ring_position;
            v_inspection.disposition := coalesce(
                CASE WHEN v_visit.is_skipped THEN 'partition_lock_skip' END, nullif(v_picked.misses[i], 'cut_short'),
                replace(v_reasons ->> v_visit.ring_position::text, 'at_cap', 'cap_debt_denial'), 'empty_page'
            );
        END IF;
        p_call.inspections := p_call.inspections || v_inspection;
    END LOOP;
    p_call.is_tidy := false;
    p_call.visits_left := p_call.visits_left - v_picked.visited;
    p_call.is_cut := p_call.is_cut OR ('cut_short' = ANY (v_picked.misses)) IS TRUE;

    -- A grant may have made a new borrower or changed a count, and loans must not rank stale ones.
    p_call.has_read_all := v_is_last AND v_picked.picks IS NULL;
    p_call.is_done := p_call.has_read_all;
    IF v_is_last AND (p_call.policy).share = 'slots' AND v_picked.granted = p_plan.shares AND (p_call.cursor).turn_used = 0 THEN
        -- After turns, every tenant that waited is a borrower now. Loans set `is_done` anew.
        p_call.is_done := NOT EXISTS (SELECT FROM unnest(v_picked.picks) WHERE is_poison);
    END IF;
    IF NOT p_plan.is_loan THEN
        p_call.cursor := tenantfair_advance(p_call.cursor, p_plan, v_picked, p_call.demand_left = 0);
    END IF;
    RETURN p_call;
END
$tenantfair_serve$;

-- Whether parking p_positions, which returned p_reasons, followed a tenant to another position.
CREATE OR REPLACE FUNCTION tenantfair_has_moved(p_positions bigint[], p_reasons jsonb)
    RETURNS boolean
    LANGUAGE sql
    STABLE
AS $tenantfair_has_moved$
    SELECT (p_reasons - p_positions::text[] <> '{}') IS TRUE
$tenantfair_has_moved$;

-- One visit that a call has made.
CREATE TYPE tenantfair_inspection AS (
    visit_ordinal integer,
    ring_position bigint,
    scope_key     text,
    cursor_before bigint,
    cursor_after  bigint,
    disposition   text,
    outcome_count integer
);
