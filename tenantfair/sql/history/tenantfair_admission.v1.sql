-- Admission: how many queued runs may start now. Caps, rates and pauses are decided here and nowhere else.
--
-- The LANGUAGE sql functions of the claim have no SET clause, so PostgreSQL inlines them into the statement that
-- calls them. The PL/pgSQL ones serve options, and cost nothing where the option is not used.

-- The admitted runs of one tenant: those that hold a slot under its cap.
CREATE OR REPLACE FUNCTION tenantfair_admitted(p_scope text)
    RETURNS TABLE (queue_name text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admitted$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.claim_token IS NOT NULL
    UNION ALL
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.wake_at IS NOT NULL
$tenantfair_admitted$;

-- Combines a pause, the free slots (null: no cap) and a token bucket (p_micros null: no rate).
--
-- The bucket is one time, at which it was empty; it gains a token every p_micros, up to p_burst. `opens_at` is when
-- there will be room if no transaction writes.
CREATE OR REPLACE FUNCTION tenantfair_allowance(
    p_paused boolean, p_free integer, p_micros bigint, p_burst integer, p_empty_at timestamptz, p_now timestamptz
)
    RETURNS TABLE (room integer, opens_at timestamptz, reason text)
    LANGUAGE sql
    STABLE
AS $tenantfair_allowance$
    SELECT
        CASE
            WHEN p_paused THEN 0
            WHEN p_micros IS NULL THEN coalesce(p_free, 2147483647)
            ELSE greatest(
                0, least(p_free, p_burst, floor(extract(epoch FROM p_now - p_empty_at) * 1000000 / p_micros))
            )::integer
        END,
        CASE
            WHEN p_paused OR p_free = 0 THEN 'infinity'
            ELSE coalesce(p_empty_at + p_micros * interval '1 microsecond', '-infinity')
        END,
        CASE
            WHEN p_paused THEN 'paused'
            WHEN p_free = 0 THEN 'at_cap'
            WHEN p_empty_at + p_micros * interval '1 microsecond' > p_now THEN 'rate_limited'
        END
$tenantfair_allowance$;

-- The tenant's bucket after p_admitted more admissions.
CREATE OR REPLACE FUNCTION tenantfair_spend(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz, p_admitted bigint
)
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_spend$
DECLARE
    c_token CONSTANT interval := coalesce(p_tenant.rate_micros, p_policy.rate_micros) * interval '1 microsecond';
BEGIN
    RETURN greatest(p_tenant.bucket_empty_at, p_now - coalesce(p_tenant.burst, p_policy.burst, 1) * c_token)
        + p_admitted * c_token;
END
$tenantfair_spend$;

-- The limits on one tenant's own runs. The count stops at the cap.
CREATE OR REPLACE FUNCTION tenantfair_admission(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz
)
    RETURNS TABLE (room integer, opens_at timestamptz, reason text)
    LANGUAGE sql
    STABLE
AS $tenantfair_admission$
    SELECT allowance.*
    FROM (SELECT nullif(coalesce(p_tenant.max_active, p_policy.max_active), 2147483647)) AS own (cap)
    CROSS JOIN LATERAL (
        SELECT own.cap - cardinality(ARRAY (
            SELECT true FROM tenantfair_admitted(p_tenant.scope_key) LIMIT coalesce(own.cap, 0)
        ))
        OFFSET 0
    ) AS slots (free)
    CROSS JOIN tenantfair_allowance(
        p_tenant.paused,
        slots.free,
        coalesce(p_tenant.rate_micros, p_policy.rate_micros),
        coalesce(p_tenant.burst, p_policy.burst, 1),
        p_tenant.bucket_empty_at,
        p_now
    ) AS allowance
$tenantfair_admission$;

-- The tenants that share a parent's turn and have unfinished runs. A parent is a member of its own group.
CREATE OR REPLACE FUNCTION tenantfair_members(p_parent text)
    RETURNS SETOF tenantfair_partition
    LANGUAGE sql
    STABLE
AS $tenantfair_members$
    SELECT member.* FROM tenantfair_partition AS member
    WHERE member.group_key = p_parent
        AND (SELECT ring.in_ring FROM tenantfair_schedule AS ring WHERE ring.scope_key = member.scope_key)
$tenantfair_members$;

-- The limits on a group as a whole: those set for its parent, and no defaults.
CREATE OR REPLACE FUNCTION tenantfair_group_admission(
    p_parent tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz,
    OUT room integer, OUT opens_at timestamptz, OUT reason text
)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_group_admission$
DECLARE
    v_free integer;
BEGIN
    IF p_parent.max_active IS NOT NULL THEN
        v_free := p_parent.max_active - cardinality(ARRAY (
            SELECT true FROM tenantfair_partition AS member
            CROSS JOIN LATERAL (SELECT FROM tenantfair_admitted(member.scope_key) OFFSET 0) AS admitted
            WHERE member.group_key = p_parent.scope_key
            LIMIT p_parent.max_active
        ));
    END IF;
    SELECT * INTO room, opens_at, reason
    FROM tenantfair_allowance(
        p_parent.paused, v_free, p_parent.rate_micros, coalesce(p_parent.burst, p_policy.burst, 1),
        p_parent.bucket_empty_at, p_now
    );
END
$tenantfair_group_admission$;

CREATE OR REPLACE FUNCTION tenantfair_queue_slots(p_scope text, p_queue text, p_cap integer)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_slots$
BEGIN
    RETURN p_cap - cardinality(ARRAY (
        SELECT true FROM tenantfair_admitted(p_scope) AS admitted WHERE admitted.queue_name = p_queue LIMIT p_cap
    ));
END
$tenantfair_queue_slots$;

-- How many runs one tenant may admit in one queue, as far as the queue's own pause and cap go.
CREATE OR REPLACE FUNCTION tenantfair_queue_room(p_scope text, p_queue text, p_policy tenantfair_policy)
    RETURNS integer
    LANGUAGE sql
    STABLE
AS $tenantfair_queue_room$
    SELECT CASE
        WHEN p_policy.paused_queues ? p_queue THEN 0
        WHEN p_policy.queue_caps ? p_queue
            THEN tenantfair_queue_slots(p_scope, p_queue, (p_policy.queue_caps -> p_queue)::integer)
        ELSE 2147483647
    END
$tenantfair_queue_room$;

-- The time before which a claim may be taken over, given the time before which it has expired. With manual recovery
-- there is none: every lease then counts as live until it is reaped. A parked tenant's alarm keeps the time of its
-- oldest such lease, so the alarm is due as soon as recovery is automatic again.
CREATE OR REPLACE FUNCTION tenantfair_cutoff(p_recovery text, p_expired_before timestamptz)
    RETURNS timestamptz
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_cutoff$
    SELECT CASE WHEN p_recovery = 'manual' THEN '-infinity' ELSE p_expired_before END
$tenantfair_cutoff$;

-- Admitted runs that can start again: given back and due, or claimed before the cutoff. They hold a slot and need
-- no token, so only a pause stops them. Each class comes in index order, so that its oldest need no sort.
CREATE OR REPLACE FUNCTION tenantfair_restartable(p_scope text, p_now timestamptz, p_expired_before timestamptz)
    RETURNS TABLE (
        id bigint, version tid, queue_name text, work_class text, eligible_at timestamptz, claim_attempts integer
    )
    LANGUAGE sql
    STABLE
AS $tenantfair_restartable$
    (
        SELECT run.id, run.ctid, run.queue_name, 'admitted_ready', run.wake_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.wake_at <= p_now
        ORDER BY run.wake_at, run.id
    )
    UNION ALL
    (
        SELECT run.id, run.ctid, run.queue_name, 'expired', run.claimed_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.claim_token IS NOT NULL
            AND run.claimed_at < p_expired_before
        ORDER BY run.claimed_at, run.id
    )
$tenantfair_restartable$;
