-- The next p_limit positions of the ring after p_after, if none of them can be granted anything; no row if one may,
-- or if there is none. `found` is as the probe has it: -1 for due queued work without a slot, else 0.
--
-- The probe asks each tenant what it can be granted. This asks each only whether its queue is due, and all the rest of
-- the whole stretch at once, in one pass over an index. Claims are counted no further than the sum of the caps, so debt
-- may leave another tenant uncounted: then there is no row either, and the probe decides.
--
-- A step of tenantfair_claim (decision 0020). Reads only, and is planned into the statement that asks.

CREATE OR REPLACE FUNCTION tenantfair_skim(
    p_after          bigint,
    p_limit          integer,
    p_default_cap    integer,
    p_now            timestamptz,
    p_expired_before timestamptz
)
    RETURNS TABLE (positions bigint[], scopes text[], found integer[])
    LANGUAGE sql
    STABLE
AS $tenantfair_skim$
    SELECT stretch.positions, stretch.scopes, stretch.found
    FROM (
        SELECT
            array_agg(ahead.ring_position) AS positions,
            array_agg(ahead.scope_key) AS scopes,
            array_agg(CASE WHEN ahead.is_due THEN -1 ELSE 0 END) AS found,
            array_agg(ahead.scope_key) FILTER (WHERE ahead.is_due) AS due,
            array_agg(ahead.scope_key) FILTER (WHERE ahead.is_due IS NOT TRUE) AS dormant
        FROM (
            SELECT
                ring.ring_position,
                ring.scope_key,
                p_now >= (
                    SELECT head.wake_at
                    FROM tenantfair_run AS head
                    WHERE head.scope_key = ring.scope_key AND head.wake_at IS NOT NULL AND head.tenant_admitted_at IS NULL
                    ORDER BY head.wake_at, head.id
                    LIMIT 1
                ) AS is_due
            FROM tenantfair_schedule AS ring
            WHERE ring.in_ring AND ring.ring_position > p_after
            ORDER BY ring.ring_position
            LIMIT p_limit
        ) AS ahead
    ) AS stretch
    CROSS JOIN LATERAL (
        SELECT
            jsonb_object_agg(part.scope_key, part.max_active) AS overrides,
            coalesce(sum(part.max_active), 0) + (cardinality(stretch.due) - count(*)) * p_default_cap AS total
        FROM tenantfair_partition AS part
        WHERE part.scope_key = ANY (stretch.due) AND part.max_active IS NOT NULL
    ) AS caps
    WHERE CASE
        WHEN stretch.scopes IS NULL THEN false
        -- Whoever has no cap is not counted.
        WHEN caps.total >= 2147483647 THEN false
        WHEN EXISTS (
            SELECT
            FROM tenantfair_run AS ready
            WHERE ready.scope_key = ANY (stretch.scopes) AND ready.wake_at <= p_now AND ready.tenant_admitted_at IS NOT NULL
        ) THEN false
        WHEN EXISTS (
            SELECT
            FROM tenantfair_run AS expired
            WHERE expired.scope_key = ANY (stretch.dormant)
                AND expired.claim_token IS NOT NULL
                AND expired.claimed_at < p_expired_before
        ) THEN false
        -- Whose queue is due is full, of claims that have not expired.
        ELSE coalesce(cardinality(stretch.due), 0) = cardinality(
            ARRAY (
                SELECT true
                FROM (
                    SELECT run.scope_key, run.claimed_at
                    FROM tenantfair_run AS run
                    WHERE run.scope_key = ANY (stretch.due) AND run.claim_token IS NOT NULL AND run.tenant_admitted_at IS NOT NULL
                    ORDER BY run.scope_key, run.claimed_at
                    LIMIT caps.total
                ) AS claimed
                GROUP BY claimed.scope_key
                HAVING count(*) >= coalesce((caps.overrides -> claimed.scope_key)::integer, p_default_cap)
                    AND min(claimed.claimed_at) >= p_expired_before
            )
        )
    END
$tenantfair_skim$;
