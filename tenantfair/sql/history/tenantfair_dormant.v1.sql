-- The next p_limit positions of the ring after p_after, if none of them has a due run or an expired claim; no row if
-- one has, or if there is none. `found` is as the probe has it: all 0.
--
-- The skim asks each tenant for the head of its queue. This asks nobody by itself: three passes over an index, each for
-- the whole stretch.
--
-- A step of tenantfair_claim (decision 0025). Reads only, and is planned into the statement that asks.

CREATE OR REPLACE FUNCTION tenantfair_dormant(
    p_after          bigint,
    p_limit          integer,
    p_now            timestamptz,
    p_expired_before timestamptz
)
    RETURNS TABLE (positions bigint[], scopes text[], found integer[])
    LANGUAGE sql
    STABLE
AS $tenantfair_dormant$
    SELECT stretch.positions, stretch.scopes, array_fill(0, ARRAY[cardinality(stretch.scopes)])
    FROM (
        SELECT array_agg(ahead.ring_position) AS positions, array_agg(ahead.scope_key) AS scopes
        FROM (
            SELECT ring.ring_position, ring.scope_key
            FROM tenantfair_schedule AS ring
            WHERE ring.in_ring AND ring.ring_position > p_after
            ORDER BY ring.ring_position
            LIMIT p_limit
        ) AS ahead
    ) AS stretch
    -- Not NOT EXISTS, which would be planned as a join with every run.
    WHERE CASE
        WHEN stretch.scopes IS NULL THEN false
        WHEN EXISTS (
            SELECT
            FROM tenantfair_run AS queued
            WHERE queued.scope_key = ANY (stretch.scopes) AND queued.wake_at <= p_now AND queued.tenant_admitted_at IS NULL
        ) THEN false
        WHEN EXISTS (
            SELECT
            FROM tenantfair_run AS ready
            WHERE ready.scope_key = ANY (stretch.scopes) AND ready.wake_at <= p_now AND ready.tenant_admitted_at IS NOT NULL
        ) THEN false
        WHEN EXISTS (
            SELECT
            FROM tenantfair_run AS expired
            WHERE expired.scope_key = ANY (stretch.scopes)
                AND expired.claim_token IS NOT NULL
                AND expired.claimed_at < p_expired_before
        ) THEN false
        ELSE true
    END
$tenantfair_dormant$;
