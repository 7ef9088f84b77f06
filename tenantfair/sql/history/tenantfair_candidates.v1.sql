-- The runs that one visit would like to start, in the order in which it wants them. Only a group locks runs here.

-- The head of a tenant's queue, as far as the tenant may admit runs and p_share goes. One run more is read, so that
-- a tenant with nothing left is parked at once and not at its next visit.
CREATE OR REPLACE FUNCTION tenantfair_queued_candidates(
    p_tenant tenantfair_partition, p_partition tid, p_policy tenantfair_policy, p_request tenantfair_request,
    p_share integer
)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE sql
    STABLE
AS $tenantfair_queued_candidates$
    SELECT head.id, head.version, p_partition, 'queued_ready', head.eligible_at, head.is_poison, cardinality(queue.heads)
    FROM (
        SELECT ARRAY (
            SELECT ROW(run.id, run.version, NULL, NULL, run.wake_at, run.is_poison, NULL)::tenantfair_candidate
            FROM tenantfair_queue_head(p_tenant.scope_key, p_policy, p_request, least(p_share + 1, own.room)) AS run
        )
        FROM (SELECT room FROM tenantfair_admission(p_tenant, p_policy, p_request.now) OFFSET 0) AS own
        OFFSET 0
    ) AS queue (heads)
    CROSS JOIN unnest(queue.heads[:p_share]) AS head
$tenantfair_queued_candidates$;

-- All candidates of one tenant: admitted runs, then at most p_queued runs of the queue.
--
-- Among admitted runs, poison comes first and then the oldest; at a demand of one the preferred class comes before
-- both. At a higher demand the heads of the two classes, ready and expired, lead. There are eight admitted
-- candidates more than the share, in case other sessions hold some of them. They are chosen among the oldest of
-- each class, so that a deep debt costs no more than a small one.
CREATE OR REPLACE FUNCTION tenantfair_tenant_candidates(
    p_tenant tenantfair_partition, p_partition tid, p_policy tenantfair_policy, p_request tenantfair_request,
    p_share integer, p_queued integer
)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_tenant_candidates$
BEGIN
    RETURN QUERY
    WITH queued AS (
        SELECT * FROM tenantfair_queued_candidates(p_tenant, p_partition, p_policy, p_request, p_queued)
    ),
    admitted AS NOT MATERIALIZED (
        SELECT * FROM tenantfair_restartable(p_tenant.scope_key, p_request.now, p_request.expired_before) AS run
        WHERE NOT p_tenant.paused AND NOT p_policy.paused_queues ? run.queue_name
            AND (run.queue_name = ANY (p_request.queues)) IS NOT FALSE
    ),
    candidate AS (
        SELECT
            run.id, run.version, run.work_class, run.eligible_at,
            run.claim_attempts >= p_request.max_attempts AS is_poison,
            NULL::integer AS room,
            row_number() OVER (ORDER BY run.eligible_at, run.id) AS place
        FROM (
            (SELECT * FROM admitted WHERE work_class = 'admitted_ready' ORDER BY eligible_at, id LIMIT p_share + 64)
            UNION ALL
            (SELECT * FROM admitted WHERE work_class = 'expired' ORDER BY eligible_at, id LIMIT p_share + 64)
        ) AS run
        UNION ALL
        SELECT id, version, work_class, eligible_at, is_poison, room, row_number() OVER () FROM queued
    )
    SELECT id, version, p_partition, work_class, eligible_at, is_poison, room
    FROM candidate
    ORDER BY
        p_request.demand > 1
            AND 1 = row_number() OVER (PARTITION BY work_class = 'expired' ORDER BY work_class = 'queued_ready', place)
            DESC,
        work_class = 'queued_ready',
        p_request.demand = 1 AND (work_class = 'expired') = (p_request.preference = 'expired') DESC NULLS LAST,
        is_poison AND work_class <> 'queued_ready' DESC,
        place
    LIMIT p_share + 8;
END
$tenantfair_tenant_candidates$;

-- Locks the first of a member's candidates that tenantfair_pick_runs could grant, and returns whether there is one.
CREATE OR REPLACE FUNCTION tenantfair_lock_one(p_candidates tenantfair_candidate[])
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_lock_one$
DECLARE
    v_run        tenantfair_candidate;
    v_is_blocked boolean := false;
BEGIN
    FOREACH v_run IN ARRAY p_candidates LOOP
        CONTINUE WHEN v_is_blocked AND v_run.work_class = 'queued_ready';
        IF v_run.version = (SELECT ctid FROM tenantfair_run WHERE id = v_run.id FOR NO KEY UPDATE SKIP LOCKED) THEN
            RETURN true;
        END IF;
        v_is_blocked := v_is_blocked OR v_run.work_class = 'queued_ready';
    END LOOP;
    RETURN false;
END
$tenantfair_lock_one$;

-- The candidates of a group: one of each member in rotation, then a second of each, and so on. A member whose runs
-- are locked does not count against the share, so a visit without a grant has tried every member.
CREATE OR REPLACE FUNCTION tenantfair_group_candidates(
    p_parent tenantfair_partition, p_policy tenantfair_policy, p_request tenantfair_request, p_share integer
)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE plpgsql
AS $tenantfair_group_candidates$
DECLARE
    c_room  CONSTANT integer := (tenantfair_group_admission(p_parent, p_policy, p_request.now)).room;
    v_scope  text;
    v_member record;
    v_own    tenantfair_candidate[];
    v_all    tenantfair_candidate[];
    v_found  integer := 0;
    v_missed integer := 0;
BEGIN
    IF p_parent.paused THEN
        RETURN;
    END IF;
    FOR v_scope IN SELECT scope_key FROM tenantfair_rotation(p_parent.scope_key, p_request.queues) LOOP
        -- The lock and the count are two statements: the count needs a snapshot taken after the lock.
        -- step: lock_member
        SELECT member AS tenant, member.ctid AS partition INTO v_member FROM tenantfair_partition AS member
        WHERE member.scope_key = v_scope FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN (v_member.tenant).group_key IS DISTINCT FROM p_parent.scope_key;
        v_own := ARRAY (
            SELECT candidate FROM tenantfair_tenant_candidates(
                v_member.tenant, v_member.partition, p_policy, p_request, p_share, least(p_share, c_room)
            ) AS candidate
        );
        CONTINUE WHEN cardinality(v_own) = 0;
        IF tenantfair_lock_one(v_own) THEN
            v_all := v_all || v_own;
            v_found := v_found + 1;
        ELSE
            -- One candidate records the miss and moves the member to the back.
            v_all := v_all || v_own[1];
            v_missed := v_missed + 1;
        END IF;
        EXIT WHEN v_found = p_share;
    END LOOP;
    RETURN QUERY
    SELECT id, version, partition, work_class, eligible_at, is_poison, c_room
    FROM unnest(v_all) WITH ORDINALITY
    ORDER BY row_number() OVER (PARTITION BY partition ORDER BY ordinality), ordinality
    LIMIT p_share + 8 + v_missed;
END
$tenantfair_group_candidates$;
