-- Makes the visits of a plan until p_demand is filled: locks their candidates and returns those that are granted.
--
-- The partitions were locked by an earlier statement, so this one counts the admitted runs in a snapshot taken after
-- the locks. That is what makes the cap exact. A run that changed between the read and the lock is stale. Of a
-- tenant's queue only an unbroken prefix is granted: a head that is locked or stale is never bypassed.

CREATE OR REPLACE FUNCTION tenantfair_pick_runs(
    p_plan tenantfair_plan, p_demand integer, p_policy tenantfair_policy, p_request tenantfair_request
)
    RETURNS tenantfair_picked
    LANGUAGE plpgsql
AS $tenantfair_pick_runs$
DECLARE
    -- A cursor is read row by row, so nothing is counted or locked once the demand is filled. Its nested loops keep
    -- the order of the visits and of each visit's candidates.
    tenantfair_candidates NO SCROLL CURSOR FOR
        SELECT
            visit.ordinality::integer AS visit,
            own.is_group,
            candidate.*,
            (
                SELECT run.ctid FROM tenantfair_run AS run WHERE run.id = candidate.id
                -- condition: lock_run
                FOR NO KEY UPDATE SKIP LOCKED
            ) AS locked
        FROM unnest(p_plan.visits) WITH ORDINALITY AS visit
        CROSS JOIN LATERAL (
            SELECT
                part AS tenant,
                least(p_plan.shares[visit.ordinality], p_demand) AS share,
                part.group_key IS NOT NULL AS is_group,
                part.group_key IS NULL AND NOT EXISTS (
                    SELECT FROM tenantfair_restartable(part.scope_key, p_request.now, p_request.expired_before)
                ) AS is_queue_alone
            FROM tenantfair_partition AS part
            WHERE part.ctid = visit.partition
            OFFSET 0
        ) AS own
        CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_queued_candidates(own.tenant, visit.partition, p_policy, p_request, own.share)
            WHERE own.is_queue_alone
            UNION ALL
            SELECT * FROM tenantfair_tenant_candidates(
                own.tenant, visit.partition, p_policy, p_request, own.share, own.share
            )
            WHERE NOT own.is_queue_alone AND NOT own.is_group
            UNION ALL
            SELECT * FROM tenantfair_group_candidates(own.tenant, p_policy, p_request, own.share)
            WHERE own.is_group
            OFFSET 0
        ) AS candidate;
    v_visit    integer;
    v_granted  integer[] := array_fill(0, ARRAY[cardinality(p_plan.visits)]);
    v_promoted integer[] := v_granted;
    v_picks    tenantfair_pick[];
    v_is_spent boolean[];
    v_misses   text[];
    v_served   tid[];
    v_blocked  tid[];
BEGIN
    FOR v_run IN tenantfair_candidates LOOP
        v_visit := v_run.visit;
        CONTINUE WHEN v_granted[v_visit] = p_plan.shares[v_visit]
            OR v_run.work_class = 'queued_ready' AND v_promoted[v_visit] = v_run.room;
        IF v_run.is_group THEN
            v_served := array_remove(v_served, v_run.partition) || v_run.partition;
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
        END IF;

        v_granted[v_visit] := v_granted[v_visit] + 1;
        v_picks := v_picks || ROW(
            v_visit, v_granted[v_visit], v_run.version, v_run.partition, v_run.work_class, v_run.eligible_at, v_run.is_poison
        )::tenantfair_pick;
        EXIT WHEN cardinality(v_picks) = p_demand;
    END LOOP;
    RETURN ROW(
        v_picks, CASE cardinality(v_picks) WHEN p_demand THEN v_visit ELSE cardinality(p_plan.visits) END,
        v_granted, v_is_spent, v_misses, v_served
    )::tenantfair_picked;
END
$tenantfair_pick_runs$;
