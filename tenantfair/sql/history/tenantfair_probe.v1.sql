-- The next p_limit positions of the ring after p_after, and what each can be granted; nulls where there is none. With
-- p_wraps and nobody left ahead, those that the next lap begins with.
--
-- `found` has one number for each position:
--
--   -1               due queued work and no slot for it
--   0                nothing
--   1 to p_quantum   so much queued work, and nothing else
--   16 + n           n runs, of which some are admitted
--   32               expired or poisoned runs are in sight: tenantfair_grantable tells how much there is
--   + 64             with either of the last two: due queued work is there too
--
-- A step of tenantfair_claim (decision 0004). Reads only, and is planned into the statement that asks.

CREATE OR REPLACE FUNCTION tenantfair_probe(
    p_after          bigint,
    p_wraps          boolean,
    p_limit          integer,
    p_demand         integer,
    p_quantum        integer,
    p_page           integer,
    p_default_cap    integer,
    p_now            timestamptz,
    p_expired_before timestamptz,
    p_max_attempts   integer
)
    RETURNS TABLE (positions bigint[], scopes text[], found integer[])
    LANGUAGE sql
    STABLE
AS $tenantfair_probe$
    SELECT
        array_agg(look.ring_position),
        array_agg(look.scope_key),
        array_agg(
            CASE
                WHEN look.claimed[1] < p_expired_before OR p_max_attempts <= ANY (look.ready || look.queue)
                THEN 32 + CASE WHEN look.queued THEN 64 ELSE 0 END
                WHEN 0 <= ANY (look.ready)
                THEN 16 + CASE WHEN look.queued THEN 64 ELSE 0 END + least(
                    p_quantum,
                    cardinality(look.ready) - cardinality(array_positions(look.ready, -1)) + look.promotable
                )
                WHEN look.promotable > 0 THEN least(p_quantum, look.promotable)
                WHEN look.queued THEN -1
                ELSE 0
            END
        )
    FROM (
        SELECT
            ring.*,
            cardinality(ring.queue) > 0 AS queued,
            CASE
                WHEN ring.fits THEN cardinality(ring.queue)
                ELSE least(
                    cardinality(ring.queue),
                    greatest(ring.cap - cardinality(ring.claimed) - coalesce(cardinality(ring.ready), 0), 0)
                )
            END AS promotable
        FROM (
            SELECT
                ahead.*,
                -- Arrays, because starting an aggregate takes longer than reading what it would count.
                ARRAY (
                    SELECT run.claimed_at
                    FROM tenantfair_run AS run
                    WHERE run.scope_key = ahead.scope_key
                        AND run.claim_token IS NOT NULL
                        AND run.tenant_admitted_at IS NOT NULL
                        AND run.claimed_at <= CASE WHEN ahead.fits THEN p_expired_before ELSE 'infinity' END
                    ORDER BY run.claimed_at, run.id
                    LIMIT CASE WHEN ahead.fits THEN 1 ELSE ahead.cap END
                ) AS claimed,
                CASE
                    -- Mostly nobody has any, and one look tells.
                    WHEN EXISTS (
                        SELECT
                        FROM tenantfair_run AS anybody
                        WHERE anybody.wake_at IS NOT NULL AND anybody.tenant_admitted_at IS NOT NULL
                        ORDER BY anybody.scope_key, anybody.wake_at, anybody.id
                        LIMIT 1
                    )
                    THEN ARRAY (
                        SELECT CASE WHEN run.wake_at <= p_now THEN run.claim_attempts ELSE -1 END
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = ahead.scope_key
                            AND run.wake_at <= CASE WHEN ahead.fits THEN p_now ELSE 'infinity' END
                            AND run.tenant_admitted_at IS NOT NULL
                        ORDER BY run.wake_at, run.id
                        LIMIT CASE WHEN ahead.fits THEN p_page ELSE greatest(ahead.cap, p_page) END
                    )
                END AS ready
            FROM (
                SELECT
                    next.*,
                    -- Nothing to promote, or as much as anybody likes: then there is nothing to count.
                    next.cap = 2147483647 OR next.queue = '{}' AS fits
                FROM (
                    SELECT
                        schedule.ring_position,
                        schedule.scope_key,
                        ARRAY (
                            SELECT head.claim_attempts
                            FROM (
                                -- All of an index page that fits the condition is read, so it is one that is soon checked.
                                SELECT run.wake_at, run.claim_attempts
                                FROM tenantfair_run AS run
                                WHERE run.scope_key = schedule.scope_key
                                    AND run.wake_at IS NOT NULL
                                    AND run.tenant_admitted_at IS NULL
                                ORDER BY run.wake_at, run.id
                                LIMIT least(p_demand, p_quantum)
                            ) AS head
                            WHERE head.wake_at <= p_now
                        ) AS queue,
                        CASE
                            -- In an index of its own, in which mostly nobody is.
                            WHEN EXISTS (
                                SELECT
                                FROM tenantfair_partition AS anybody
                                WHERE anybody.max_active IS NOT NULL
                                ORDER BY anybody.scope_key
                                LIMIT 1
                            )
                            THEN coalesce(
                                (
                                    SELECT part.max_active
                                    FROM tenantfair_partition AS part
                                    WHERE part.scope_key = schedule.scope_key AND part.max_active IS NOT NULL
                                    LIMIT 1
                                ),
                                p_default_cap
                            )
                            ELSE p_default_cap
                        END AS cap
                    FROM tenantfair_schedule AS schedule
                    WHERE schedule.in_ring
                        AND schedule.ring_position > coalesce(
                            (
                                SELECT p_after
                                FROM tenantfair_schedule AS next
                                WHERE next.in_ring AND next.ring_position > p_after
                                ORDER BY next.ring_position
                                LIMIT 1
                            ),
                            CASE WHEN p_wraps THEN 0 ELSE p_after END
                        )
                    ORDER BY schedule.ring_position
                    LIMIT p_limit
                ) AS next
                -- These keep what is worked out here from being worked out wherever it is used.
                OFFSET 0
            ) AS ahead
            OFFSET 0
        ) AS ring
        OFFSET 0
    ) AS look
$tenantfair_probe$;
