-- What a tenant or a group has to do, and when each part of it can start. Parking, the idle check, the sweep,
-- inspect and the doctor all ask here; the limits come from tenantfair_admission.
--
-- One row for each lane of queued runs, for each queue with admitted runs that can start again, and for the oldest
-- live claim. `due_at` is when the work is due. `ready_at` is when it can start if no transaction writes; infinity
-- means never. `reason` names the limit that holds it back: paused, at_cap or rate_limited. A live claim has only
-- `claimed_at`. A null `queue_name` stands for any queue. A pause of the whole domain is left to the caller.

CREATE OR REPLACE FUNCTION tenantfair_tenant_work(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz, p_expired_before timestamptz
)
    RETURNS TABLE (
        is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text, claimed_at timestamptz
    )
    LANGUAGE sql
    STABLE
AS $tenantfair_tenant_work$
    SELECT
        true,
        lane.queue_name,
        lane.wake_at,
        CASE WHEN lane.room = 0 THEN 'infinity' ELSE greatest(lane.wake_at, own.opens_at) END,
        CASE
            WHEN own.reason = 'paused' OR p_policy.paused_queues ? lane.queue_name THEN 'paused'
            WHEN lane.room = 0 THEN 'at_cap'
            ELSE own.reason
        END,
        NULL::timestamptz
    FROM (SELECT * FROM tenantfair_admission(p_tenant, p_policy, p_now) OFFSET 0) AS own
    CROSS JOIN (
        SELECT lane.*, tenantfair_queue_room(p_tenant.scope_key, lane.queue_name, p_policy) AS room
        FROM tenantfair_lanes(p_tenant.scope_key) AS lane
        OFFSET 0
    ) AS lane
    UNION ALL
    SELECT
        false,
        run.queue_name,
        run.eligible_at,
        CASE WHEN p_tenant.paused OR p_policy.paused_queues ? run.queue_name THEN 'infinity' ELSE run.eligible_at END,
        CASE WHEN p_tenant.paused OR p_policy.paused_queues ? run.queue_name THEN 'paused' END,
        NULL
    FROM (
        SELECT run.queue_name, min(run.eligible_at) AS eligible_at
        FROM (
            -- The last row that is read stands for the unread ones, which may be due and in any queue.
            SELECT
                CASE WHEN row_number() OVER unsorted < 256 THEN run.queue_name END,
                CASE WHEN row_number() OVER unsorted < 256 THEN run.eligible_at ELSE least(run.eligible_at, p_now) END
            FROM tenantfair_restartable(p_tenant.scope_key, 'infinity', p_expired_before) AS run
            WINDOW unsorted AS (ROWS CURRENT ROW)
            LIMIT 256
        ) AS run (queue_name, eligible_at)
        GROUP BY run.queue_name, run.eligible_at > p_now
    ) AS run
    UNION ALL
    (
        SELECT false, NULL, NULL, NULL, NULL, run.claimed_at FROM tenantfair_run AS run
        WHERE run.scope_key = p_tenant.scope_key AND run.claim_token IS NOT NULL AND run.claimed_at >= p_expired_before
        ORDER BY run.claimed_at LIMIT 1
    )
$tenantfair_tenant_work$;

-- The work of a group's members under the parent's limits; of one member only, if p_member names it.
CREATE OR REPLACE FUNCTION tenantfair_group_work(
    p_parent tenantfair_partition, p_member text, p_policy tenantfair_policy, p_now timestamptz,
    p_expired_before timestamptz
)
    RETURNS TABLE (
        is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text, claimed_at timestamptz
    )
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_group_work$
DECLARE
    v_group record := tenantfair_group_admission(p_parent, p_policy, p_now);
BEGIN
    RETURN QUERY
    SELECT
        work.is_queued,
        work.queue_name,
        work.due_at,
        CASE WHEN limited.applies THEN greatest(work.ready_at, v_group.opens_at) ELSE work.ready_at END,
        CASE
            WHEN NOT limited.applies OR work.reason = 'paused' THEN work.reason
            WHEN v_group.reason = 'rate_limited' THEN coalesce(work.reason, v_group.reason)
            ELSE coalesce(v_group.reason, work.reason)
        END,
        work.claimed_at
    FROM (
        SELECT member FROM tenantfair_members(p_parent.scope_key) AS member WHERE p_member IS NULL
        UNION ALL
        SELECT member FROM tenantfair_partition AS member WHERE member.scope_key = p_member
        OFFSET 0
    ) AS found
    CROSS JOIN LATERAL (
        SELECT * FROM tenantfair_tenant_work(found.member, p_policy, p_now, p_expired_before) OFFSET 0
    ) AS work
    CROSS JOIN LATERAL (SELECT work.is_queued OR p_parent.paused AND work.claimed_at IS NULL) AS limited (applies);
END
$tenantfair_group_work$;

-- The work behind one turn: that of a tenant without a parent, or that of a parent's group.
CREATE OR REPLACE FUNCTION tenantfair_work(
    p_scope text, p_policy tenantfair_policy, p_now timestamptz, p_expired_before timestamptz
)
    RETURNS TABLE (
        is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text, claimed_at timestamptz
    )
    LANGUAGE sql
    STABLE
AS $tenantfair_work$
    SELECT work.*
    FROM (SELECT part AS tenant FROM tenantfair_partition AS part WHERE part.scope_key = p_scope LIMIT 1) AS found
    CROSS JOIN LATERAL (
        SELECT * FROM (SELECT * FROM tenantfair_tenant_work(found.tenant, p_policy, p_now, p_expired_before) OFFSET 0) AS own
        WHERE (found.tenant).group_key IS NULL
        UNION ALL
        SELECT * FROM tenantfair_group_work(found.tenant, NULL, p_policy, p_now, p_expired_before)
        WHERE (found.tenant).group_key = p_scope
        OFFSET 0
    ) AS work
$tenantfair_work$;

-- The turn that a tenant takes part in: its own, or its parent's.
CREATE OR REPLACE FUNCTION tenantfair_turn_of(p_scope text)
    RETURNS TABLE (ring_position bigint, scope_key text)
    LANGUAGE sql
    STABLE
AS $tenantfair_turn_of$
    SELECT ring.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
    WHERE ring.scope_key = (
        SELECT coalesce(part.group_key, part.scope_key) FROM tenantfair_partition AS part WHERE part.scope_key = p_scope
    )
    LIMIT 1
$tenantfair_turn_of$;

-- The work of one tenant as a claim would judge it at p_now, a pause of the domain included. For a parent it is
-- the work of the whole group, unless p_own_work is set. This is the entry for callers outside the claim.
CREATE OR REPLACE FUNCTION tenantfair_outlook(p_scope text, p_now timestamptz, p_own_work boolean DEFAULT false)
    RETURNS TABLE (is_queued boolean, queue_name text, due_at timestamptz, ready_at timestamptz, reason text)
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_outlook$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_parent CONSTANT tenantfair_partition := (
        SELECT parent FROM tenantfair_partition AS parent
        WHERE parent.scope_key = (
            SELECT group_key FROM tenantfair_partition WHERE scope_key = p_scope AND (p_own_work OR group_key <> p_scope)
        )
    );
BEGIN
    RETURN QUERY
    SELECT
        work.is_queued, work.queue_name, work.due_at,
        CASE WHEN c_policy.paused THEN 'infinity' ELSE work.ready_at END,
        CASE WHEN c_policy.paused THEN 'paused' ELSE work.reason END
    FROM (
        SELECT * FROM tenantfair_work(p_scope, c_policy, p_now, c_cutoff) WHERE c_parent.scope_key IS NULL
        UNION ALL
        SELECT * FROM tenantfair_group_work(c_parent, p_scope, c_policy, p_now, c_cutoff)
        WHERE c_parent.scope_key IS NOT NULL
    ) AS work
    WHERE work.claimed_at IS NULL;
END
$tenantfair_outlook$;
