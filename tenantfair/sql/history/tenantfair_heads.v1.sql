-- The due heads of the queues of p_scopes, scope by scope and in order: as many of each as its quantum and its free
-- slots allow. None at all if one of the scopes has expired or admitted-ready runs, for those come first. With
-- p_probed the caller has seen to both, and nothing is counted again.
--
-- `visit` is the scope's place in p_scopes, `version` the row's place in the table. A head that has used up its
-- starts has no version: it is not to be leased.
--
-- A step of tenantfair_claim, which asks before it locks and again under its locks (decision 0019). Reads only. It has
-- no settings, so PostgreSQL makes it a part of the statement that asks, with that one's snapshot and search path.

CREATE OR REPLACE FUNCTION tenantfair_heads(
    p_scopes         text[],
    p_quanta         integer[],
    p_default_cap    integer,
    p_now            timestamptz,
    p_expired_before timestamptz,
    p_max_attempts   integer,
    p_probed         boolean
)
    RETURNS TABLE (visit integer, id bigint, version tid, wake_at timestamptz)
    LANGUAGE sql
    STABLE
AS $tenantfair_heads$
    SELECT visit.ordinal, head.id, CASE WHEN head.claim_attempts < p_max_attempts THEN head.ctid END, head.wake_at
    FROM (
        SELECT
            listed.*,
            coalesce(
                (
                    SELECT part.max_active
                    FROM tenantfair_partition AS part
                    WHERE part.scope_key = listed.scope_key AND part.max_active IS NOT NULL
                ),
                p_default_cap
            ) AS cap
        FROM (
            SELECT generate_subscripts(p_scopes, 1) AS ordinal, unnest(p_scopes) AS scope_key
            WHERE p_probed OR NOT (
                EXISTS (
                    SELECT
                    FROM tenantfair_run AS ready
                    WHERE ready.scope_key = ANY (p_scopes)
                        AND ready.wake_at IS NOT NULL
                        AND ready.tenant_admitted_at IS NOT NULL
                )
                OR EXISTS (
                    SELECT
                    FROM tenantfair_run AS expired
                    WHERE expired.scope_key = ANY (p_scopes)
                        AND expired.claim_token IS NOT NULL
                        AND expired.claimed_at < p_expired_before
                )
            )
        ) AS listed
        -- The cap is looked up once, not wherever it is used.
        OFFSET 0
    ) AS visit
    CROSS JOIN LATERAL (
        SELECT run.id, run.ctid, run.wake_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = visit.scope_key
            AND run.wake_at IS NOT NULL
            AND run.tenant_admitted_at IS NULL
        ORDER BY run.wake_at, run.id
        LIMIT least(
            p_quanta[visit.ordinal],
            CASE
                WHEN NOT p_probed AND visit.cap < 2147483647 THEN visit.cap - cardinality(
                    ARRAY (
                        SELECT true
                        FROM tenantfair_run AS claimed
                        WHERE claimed.scope_key = visit.scope_key
                            AND claimed.claim_token IS NOT NULL
                            AND claimed.tenant_admitted_at IS NOT NULL
                        LIMIT visit.cap
                    )
                )
            END
        )
    ) AS head
    WHERE head.wake_at <= p_now
$tenantfair_heads$;
