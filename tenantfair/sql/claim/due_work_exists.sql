-- Could a claim be granted anything? Read only, no lock, bounded: it looks at no more than 64 scopes with
-- queued work and says yes when there are more. A wrong yes costs one claim call, a wrong no would cost work,
-- so every doubt is a yes.
--
-- Each lookup is a first row in the order of one index; a plain EXISTS would be read from the table's start
-- while statistics lag behind it. What a wake-up is mostly about is looked for first (decision 0022).

-- Hops from head to head over the index of queued runs.
WITH RECURSIVE head (scope_key, wake_at, place) AS (
    (
        SELECT run.scope_key, run.wake_at, 1
        FROM tenantfair_run AS run
        WHERE run.wake_at IS NOT NULL AND run.tenant_admitted_at IS NULL
        ORDER BY run.scope_key, run.wake_at, run.id
        LIMIT 1
    )
    UNION ALL
    SELECT next.scope_key, next.wake_at, head.place + 1
    FROM head
    CROSS JOIN LATERAL (
        SELECT run.scope_key, run.wake_at
        FROM tenantfair_run AS run
        WHERE run.wake_at IS NOT NULL
            AND run.tenant_admitted_at IS NULL
            AND run.scope_key > head.scope_key
        ORDER BY run.scope_key, run.wake_at, run.id
        LIMIT 1
    ) AS next
    WHERE head.place <= 64
)
SELECT (
    SELECT
        (
            SELECT run.id
            FROM tenantfair_run AS run
            WHERE run.status = 'running' AND run.wake_at <= domain.now
            -- From the end: until a vacuum, the entries of claimed runs lie at the start.
            ORDER BY run.wake_at DESC, run.id DESC
            LIMIT 1
        ) IS NOT NULL
        AND (
            EXISTS (
                SELECT
                FROM (
                    SELECT
                        head.scope_key,
                        head.place,
                        coalesce(
                            (
                                SELECT part.max_active
                                FROM tenantfair_partition AS part
                                WHERE part.scope_key = head.scope_key AND part.max_active IS NOT NULL
                            ),
                            domain.max_active,
                            1
                        ) AS cap
                    FROM head
                    WHERE head.wake_at <= domain.now OR head.place > 64
                    -- The cap is looked up once, not wherever it is used.
                    OFFSET 0
                ) AS scope
                WHERE scope.place > 64
                    OR scope.cap = 2147483647
                    -- Nobody holds the last slot.
                    OR (
                        SELECT run.id
                        FROM tenantfair_run AS run
                        WHERE run.scope_key = scope.scope_key
                            AND run.claim_token IS NOT NULL
                            AND run.tenant_admitted_at IS NOT NULL
                        ORDER BY run.claimed_at, run.id
                        LIMIT 1 OFFSET scope.cap - 1
                    ) IS NULL
            )
            OR (
                SELECT run.id
                FROM tenantfair_run AS run
                WHERE run.tenant_admitted_at IS NOT NULL AND run.wake_at <= domain.now
                ORDER BY run.scope_key, run.wake_at, run.id
                LIMIT 1
            ) IS NOT NULL
        )
        OR (
            SELECT run.id
            FROM tenantfair_run AS run
            WHERE run.claim_token IS NOT NULL AND run.claimed_at < domain.expired_before
            ORDER BY run.scope_key, run.claimed_at, run.id
            LIMIT 1
        ) IS NOT NULL
    FROM (
        SELECT
            clock_timestamp() AS now,
            clock_timestamp() - make_interval(secs => policy.lease_seconds) AS expired_before,
            policy.max_active
        FROM tenantfair_policy AS policy
        -- From the end, where the newest version of the row is.
        WHERE policy.id >= 1
        ORDER BY policy.id DESC
        LIMIT 1
    ) AS domain
-- Without its row the domain cannot be judged; the claim says what is wrong with it.
) IS NOT FALSE
