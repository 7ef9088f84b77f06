-- The one limit that a tenant's due runs in a queue wait for, and whose it is. No row if there is none.
--
-- A pause comes first, then a full cap, then the rate with the latest token. `token` is the time between two starts
-- under a rate.
--
-- With p_moment, the answer is steady while work flows. Between two runs every limit has room for a moment, so one that
-- has opened within p_moment still counts, and has a positive `room`. Likewise, a cap can be full for a moment after
-- each start although one slot keeps up with a rate. `paced_by` is then the owner of that rate. It is only an estimate,
-- so `reason` still names the cap.
CREATE OR REPLACE FUNCTION tenantfair_tightest_limit(
    p_tenant tenantfair_partition, p_parent tenantfair_partition, p_policy tenantfair_policy, p_queue text,
    p_is_admitted boolean, p_now timestamptz, p_moment interval
)
    RETURNS TABLE (
        reason text, owner text, cap integer, room integer, opens_at timestamptz, token interval, paced_by text
    )
    LANGUAGE plpgsql
    STABLE
    ROWS 1
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_tightest_limit$
DECLARE
    c_shared CONSTANT jsonb := p_policy.queue_limits -> p_queue;
    v_rate record;
BEGIN
    owner := CASE
        WHEN p_policy.paused THEN 'domain'
        WHEN p_tenant.paused THEN 'tenant'
        WHEN p_parent.paused THEN 'parent'
        WHEN p_policy.paused_queues ? p_queue OR tenantfair_resumes_at(p_tenant.queue_pauses, p_queue) > p_now
            THEN tenantfair_paused_by(p_tenant.scope_key, p_queue)
    END;
    IF owner IS NOT NULL THEN
        RETURN QUERY SELECT 'paused', owner, NULL::integer, 0, 'infinity'::timestamptz, NULL::interval, NULL::text;
        RETURN;
    END IF;

    -- An admitted run has its slot and needs no token, except under the limit that all tenants share.
    SELECT rate.owner, bucket.opens_at, rate.micros * interval '1 microsecond' AS token INTO v_rate
    FROM (
        SELECT 1, 'tenant', coalesce(p_tenant.rate_micros, p_policy.rate_micros), p_tenant.bucket_empty_at
        UNION ALL
        SELECT 2, 'parent', p_parent.rate_micros, p_parent.bucket_empty_at
        UNION ALL
        SELECT 3, 'queue', own.rate_micros, own.bucket_empty_at
        FROM tenantfair_queue_bucket(p_tenant, p_queue, p_policy) AS own
        WHERE p_policy.queue_rates ? p_queue
        UNION ALL
        SELECT 4, 'queue_limit', (c_shared -> 'rate_micros')::bigint, (p_policy.queue_buckets ->> p_queue)::timestamptz
    ) AS rate (rank, owner, micros, empty_at)
    CROSS JOIN LATERAL tenantfair_allowance(false, NULL, rate.micros, 1, rate.empty_at, p_now) AS bucket
    WHERE rate.micros IS NOT NULL AND (NOT p_is_admitted OR rate.owner = 'queue_limit')
    ORDER BY bucket.opens_at DESC, rate.rank
    LIMIT 1;

    -- Without their rates, the claim's functions return the free slots.
    p_tenant.rate_micros := NULL;
    p_parent.rate_micros := NULL;
    p_policy.rate_micros := NULL;
    SELECT slots.owner, slots.cap, slots.free INTO owner, cap, room
    FROM (
        SELECT 1, 'tenant', coalesce(p_tenant.max_active, p_policy.max_active), own.room
        FROM tenantfair_admission(p_tenant, p_policy, p_now) AS own
        -- A cap that is set for a parent is its group's.
        WHERE NOT p_is_admitted AND (p_tenant.scope_key = p_parent.scope_key AND p_tenant.max_active > 0) IS NOT TRUE
        UNION ALL
        SELECT 2, 'parent', p_parent.max_active, shared.room
        FROM tenantfair_group_admission(p_parent, p_policy, p_now) AS shared
        WHERE NOT p_is_admitted AND p_parent.max_active IS NOT NULL
        UNION ALL
        SELECT
            3, 'queue', tenantfair_queue_cap(p_tenant.queue_caps, p_queue, (p_policy.queue_caps -> p_queue)::integer),
            tenantfair_queue_room(p_tenant.scope_key, p_queue, p_policy)
        WHERE NOT p_is_admitted AND p_policy.queue_caps ? p_queue
        UNION ALL
        SELECT 4, 'queue_limit', shared.cap, greatest(shared.cap - shared.running, 0)
        FROM tenantfair_queue_allowance(
            p_queue, p_policy, p_now,
            tenantfair_cutoff(p_policy.lease_recovery, p_now - make_interval(secs => p_policy.lease_seconds))
        ) AS shared
        WHERE c_shared ? 'cap'
    ) AS slots (rank, owner, cap, free)
    ORDER BY slots.free, slots.rank
    LIMIT 1;

    IF room = 0 THEN
        opens_at := 'infinity';
        -- A grant sets updated_at, and the recent runs say how often a slot is freed. Only one slot counts, because runs
        -- that never end may hold the others.
        IF v_rate.opens_at > p_now AND p_tenant.updated_at > p_now - p_moment AND v_rate.token > (
            SELECT avg(latest.finished_at - latest.last_attempted_at)
            FROM tenantfair_latest_finishes(p_tenant.scope_key, 4) AS latest
            WHERE latest.queue_name = p_queue AND latest.finished_at > p_now - p_moment - v_rate.token
        ) THEN
            paced_by := v_rate.owner;
        END IF;
    ELSIF room > 0 AND p_moment IS NOT NULL AND (v_rate.opens_at > p_now) IS NOT TRUE THEN
        opens_at := tenantfair_full_until(p_tenant, p_queue, owner, room);
    END IF;

    reason := 'at_cap';
    IF v_rate.opens_at > coalesce(opens_at, '-infinity') THEN
        SELECT 'rate_limited', v_rate.owner, NULL, (v_rate.opens_at <= p_now)::integer, v_rate.opens_at, v_rate.token
        INTO reason, owner, cap, room, opens_at, token;
    END IF;
    IF room = 0 OR opens_at > p_now - p_moment THEN
        RETURN NEXT;
    END IF;
END
$tenantfair_tightest_limit$;

-- Whose pause it is, given that a tenant's runs in this queue are paused.
CREATE OR REPLACE FUNCTION tenantfair_paused_by(p_scope text, p_queue text)
    RETURNS text
    LANGUAGE sql
    STABLE
AS $tenantfair_paused_by$
    SELECT CASE
        WHEN (SELECT paused_queues ? p_queue FROM tenantfair_policy WHERE id = 1) THEN 'queue'
        WHEN (SELECT queue_pauses -> p_queue ? 'held_for' FROM tenantfair_partition WHERE scope_key = p_scope) THEN 'hold'
        ELSE 'tenant_queue'
    END
$tenantfair_paused_by$;

-- Until when the cap of p_owner was full, if its p_free slots have all been freed since the tenant's last start.
CREATE OR REPLACE FUNCTION tenantfair_full_until(
    p_tenant tenantfair_partition, p_queue text, p_owner text, p_free integer
)
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_full_until$
DECLARE
    -- A cap with more room than this is not tight. No more members of a group are read, either.
    c_most CONSTANT integer := 8;
    c_finishes_of_all CONSTANT integer := 64;
    v_tenants text[] := ARRAY[p_tenant.scope_key];
    v_finishes timestamptz[];
BEGIN
    IF p_free > c_most THEN
        RETURN NULL;
    ELSIF p_owner = 'queue_limit' THEN
        -- A run may have finished after the statement began. The range only selects the index that has the order.
        v_finishes := ARRAY (
            SELECT latest.finished_at
            FROM (
                SELECT finished_at, queue_name FROM tenantfair_run WHERE finished_at < 'infinity'
                ORDER BY finished_at DESC LIMIT c_finishes_of_all
            ) AS latest
            WHERE latest.queue_name = p_queue
            LIMIT p_free
        );
    ELSE
        IF p_owner = 'parent' THEN
            v_tenants := v_tenants || ARRAY (
                SELECT member.scope_key FROM tenantfair_holders(p_tenant.group_key) AS member
                WHERE member.scope_key <> p_tenant.scope_key LIMIT c_most
            );
        END IF;
        v_finishes := ARRAY (
            SELECT latest.finished_at FROM unnest(v_tenants) AS tenant (scope_key)
            CROSS JOIN LATERAL tenantfair_latest_finishes(tenant.scope_key, c_most) AS latest
            WHERE p_owner <> 'queue' OR latest.queue_name = p_queue
            ORDER BY latest.finished_at DESC
        );
    END IF;
    -- A grant sets updated_at.
    RETURN CASE
        WHEN v_finishes[p_free] > coalesce(nullif(p_tenant.updated_at, p_tenant.created_at), '-infinity')
            THEN v_finishes[p_free]
    END;
END
$tenantfair_full_until$;

-- A tenant's newest finished runs. The scope is given as a range, so that only its own partial index has the order.
CREATE OR REPLACE FUNCTION tenantfair_latest_finishes(p_scope text, p_limit integer)
    RETURNS TABLE (finished_at timestamptz, last_attempted_at timestamptz, queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_latest_finishes$
    SELECT run.finished_at, run.last_attempted_at, run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key BETWEEN p_scope AND p_scope AND run.finished_at IS NOT NULL
    ORDER BY run.scope_key DESC, run.id DESC LIMIT p_limit
$tenantfair_latest_finishes$;
