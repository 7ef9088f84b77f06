-- Makes the visits of a plan until p_demand is filled: locks their candidates and returns those that are granted.
--
-- The partitions were locked by an earlier statement, so this one counts the admitted runs in a snapshot taken after
-- the locks. That is what makes the cap exact. A run that changed between the read and the lock is stale. Of a
-- tenant's queue only an unbroken prefix is granted: a head that is locked or stale is never bypassed.
--
-- A queued run that is past its expiry is picked as `queued_late`, which costs no token. Its worker cancels it: to
-- finish it here would lock the tenant's count.
--
-- A turn that loans may follow also reads the runs for those, and returns them by tenant as `spare_runs`, for the next
-- plan. The partition stays locked, so they still fit the cap.
CREATE OR REPLACE FUNCTION tenantfair_make_picks(
    p_plan tenantfair_plan, p_demand integer, p_policy tenantfair_policy, p_request tenantfair_request, p_spare_runs jsonb,
    OUT picked tenantfair_picked, OUT spare_runs jsonb
)
    LANGUAGE plpgsql
AS $tenantfair_make_picks$
DECLARE
    v_spare    integer := 0;
    v_share    integer;
    -- A cursor is read row by row, so nothing is counted or locked once the demand is filled. Its nested loops keep
    -- the order of the visits and of each visit's candidates.
    tenantfair_candidates NO SCROLL CURSOR FOR
        SELECT
            visit.ordinality::integer AS visit,
            own.is_group,
            CASE WHEN v_spare > 0 THEN own.heads[own.share + 1:] END AS rest,
            candidate.*,
            held.*
        FROM unnest(p_plan.visits) WITH ORDINALITY AS visit
        CROSS JOIN LATERAL (
            SELECT
                part AS tenant,
                wanted.share,
                part.group_key IS NOT NULL AS is_group,
                -- Null unless the tenant has only queued runs to start. One more than the share shows whether it is spent.
                CASE
                    WHEN part.group_key IS NOT NULL THEN NULL
                    WHEN jsonb_array_length(p_spare_runs -> part.scope_key) > wanted.share THEN ARRAY (
                        SELECT jsonb_populate_recordset(NULL::tenantfair_candidate, p_spare_runs -> part.scope_key)
                    )
                    WHEN NOT EXISTS (SELECT FROM tenantfair_restartable(part.scope_key, p_request.now, p_request.expired_before))
                    THEN (
                        SELECT heads FROM tenantfair_admissible_head(
                            part, p_policy, p_request, wanted.share + 1 + v_spare, p_request.expired_before
                        )
                    )
                END AS heads
            FROM tenantfair_partition AS part
            CROSS JOIN (SELECT least(p_plan.shares[visit.ordinality], p_demand)) AS wanted (share)
            WHERE part.ctid = visit.partition
            OFFSET 0
        ) AS own
        CROSS JOIN LATERAL (
            SELECT
                id, version, visit.partition, 'queued_ready' AS work_class, eligible_at, is_poison,
                cardinality(own.heads) AS room
            FROM unnest(own.heads[:own.share])
            UNION ALL
            SELECT * FROM tenantfair_tenant_candidates(
                own.tenant, visit.partition, p_policy, p_request, own.share, own.share
            )
            WHERE own.heads IS NULL AND NOT own.is_group
            UNION ALL
            SELECT * FROM tenantfair_group_candidates(own.tenant, p_policy, p_request, own.share)
            WHERE own.is_group
            OFFSET 0
        ) AS candidate
        LEFT JOIN LATERAL (
            SELECT run.ctid AS locked, run.expires_at <= coalesce(run.started_at, p_request.now) AS is_late
            FROM tenantfair_run AS run WHERE run.id = candidate.id
            -- condition: lock_run
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS held ON true;
    v_visit    integer;
    v_granted  integer[] := array_fill(0, ARRAY[cardinality(p_plan.visits)]);
    v_promoted integer[] := v_granted;
    v_picks    tenantfair_pick[];
    v_is_spent boolean[];
    v_misses   text[];
    v_served   tid[];
    v_blocked  tid[];
    v_has_poison boolean := false;
BEGIN
    -- With many visits, most of what is kept would not be lent.
    IF p_plan.is_whole AND p_policy.share = 'slots' AND cardinality(p_plan.shares) * p_demand <= 128 THEN
        v_spare := p_demand;
        FOREACH v_share IN ARRAY p_plan.shares LOOP
            v_spare := greatest(0, v_spare - v_share);
        END LOOP;
    END IF;
    FOR v_run IN tenantfair_candidates LOOP
        v_visit := v_run.visit;
        CONTINUE WHEN v_granted[v_visit] = p_plan.shares[v_visit]
            OR v_run.work_class = 'queued_ready' AND v_promoted[v_visit] = v_run.room;
        IF v_run.is_group THEN
            IF v_run.partition IS NOT NULL THEN
                v_served := array_remove(v_served, v_run.partition) || v_run.partition;
            END IF;
            IF v_run.work_class = 'passed' THEN
                v_misses[v_visit] := 'cut_short';
                CONTINUE;
            END IF;
        END IF;

        IF v_run.locked IS DISTINCT FROM v_run.version THEN
            v_misses[v_visit] := CASE WHEN v_run.locked IS NULL THEN coalesce(v_misses[v_visit], 'lock_miss') ELSE 'stale' END;
            IF v_run.work_class = 'queued_ready' THEN
                v_blocked := v_blocked || v_run.partition;
            END IF;
            CONTINUE;
        ELSIF v_run.work_class = 'queued_ready' THEN
            IF v_run.partition = ANY (v_blocked) THEN
                v_misses[v_visit] := coalesce(nullif(v_misses[v_visit], 'lock_miss'), 'denied');
                CONTINUE;
            END IF;
            v_promoted[v_visit] := v_promoted[v_visit] + 1;
            v_is_spent[v_visit] := v_promoted[v_visit] = v_run.room;
            IF v_run.is_late THEN
                v_run.work_class := 'queued_late';
            END IF;
        END IF;

        v_granted[v_visit] := v_granted[v_visit] + 1;
        v_picks := v_picks || ROW(
            v_visit, v_granted[v_visit], v_run.version, v_run.partition, v_run.work_class, v_run.eligible_at, v_run.is_poison
        )::tenantfair_pick;
        EXIT WHEN cardinality(v_picks) = p_demand;
        IF v_run.is_poison THEN
            -- Poison uses no slot, so the runs after it have more room than was read.
            v_has_poison := true;
        ELSIF cardinality(v_run.rest) > 0 AND v_granted[v_visit] = p_plan.shares[v_visit] AND NOT v_has_poison THEN
            spare_runs[(p_plan.visits[v_visit]).scope_key] := to_jsonb(v_run.rest);
        END IF;
    END LOOP;
    picked := ROW(
        v_picks, CASE cardinality(v_picks) WHEN p_demand THEN v_visit ELSE cardinality(p_plan.visits) END,
        v_granted, v_is_spent, v_misses, v_served
    );
END
$tenantfair_make_picks$;

-- A candidate that is locked, unchanged and granted.
CREATE TYPE tenantfair_pick AS (
    visit       integer,
    ordinal     integer,
    version     tid,
    partition   tid,
    work_class  text,
    eligible_at timestamptz,
    is_poison   boolean
);

-- What came of a plan.
CREATE TYPE tenantfair_picked AS (
    picks    tenantfair_pick[],
    -- How many visits were made before the demand was filled.
    visited  integer,
    -- For each visit: its picks, whether its tenant may have nothing left, and why a candidate was lost.
    granted  integer[],
    is_spent boolean[],
    misses   text[],
    -- The partitions of the members of groups that had their turn, in order.
    served   tid[]
);
