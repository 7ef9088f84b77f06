-- How many outcomes a scope with expired or poisoned runs has to give: of a page of each admitted class, and of the first
-- p_depth of its queue. Poison frees slots, or uses none, so what fits has to be counted out.
--
-- A step of tenantfair_claim (decision 0004). Reads only, and is planned into the statement that asks.

CREATE OR REPLACE FUNCTION tenantfair_grantable(
    p_scope          text,
    p_depth          integer,
    p_page           integer,
    p_default_cap    integer,
    p_now            timestamptz,
    p_expired_before timestamptz,
    p_max_attempts   integer
)
    RETURNS TABLE (outcomes bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_grantable$
    WITH part AS (
        SELECT coalesce(found.max_active, p_default_cap) AS cap
        FROM tenantfair_partition AS found
        WHERE found.scope_key = p_scope
    ),
    admitted AS (
        SELECT
            part.cap,
            (
                SELECT count(*)
                FROM (
                    SELECT
                    FROM tenantfair_run AS run
                    WHERE run.scope_key = p_scope
                        AND run.claim_token IS NOT NULL
                        AND run.tenant_admitted_at IS NOT NULL
                    LIMIT part.cap::bigint + p_page
                ) AS admitted_claimed
            )
            + (
                SELECT count(*)
                FROM (
                    SELECT
                    FROM tenantfair_run AS run
                    WHERE run.scope_key = p_scope
                        AND run.wake_at IS NOT NULL
                        AND run.tenant_admitted_at IS NOT NULL
                    LIMIT part.cap::bigint + p_page
                ) AS admitted_ready
            ) AS n
        FROM part
    ),
    served AS (
        (
            SELECT run.claim_attempts
            FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope
                AND run.wake_at <= p_now
                AND run.tenant_admitted_at IS NOT NULL
            ORDER BY run.wake_at, run.id
            LIMIT p_page
        )
        UNION ALL
        (
            SELECT run.claim_attempts
            FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope
                AND run.claim_token IS NOT NULL
                AND run.claimed_at < p_expired_before
                AND run.tenant_admitted_at IS NOT NULL
            ORDER BY run.claimed_at, run.id
            LIMIT p_page
        )
    ),
    queue AS (
        SELECT
            coalesce(
                sum((head.claim_attempts < p_max_attempts)::integer) OVER (
                    ORDER BY head.wake_at, head.id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
                ),
                0
            ) AS used
        FROM (
            SELECT run.wake_at, run.id, run.claim_attempts
            FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope
                AND run.wake_at <= p_now
                AND run.tenant_admitted_at IS NULL
            ORDER BY run.wake_at, run.id
            LIMIT p_depth
        ) AS head
    ),
    freed AS (
        SELECT
            count(*) AS n,
            count(*) FILTER (WHERE served.claim_attempts >= p_max_attempts) AS poison
        FROM served
    )
    SELECT
        freed.n + (
            SELECT count(*)
            FROM queue
            WHERE queue.used < admitted.cap - admitted.n + freed.poison
        )
    FROM admitted, freed
$tenantfair_grantable$;
