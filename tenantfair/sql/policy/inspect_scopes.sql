-- Caps and counts of the scopes asked for, one row each, known or not, from one snapshot.
--
-- Every count walks one partial index of tenantfair_run from the scope's first entry: finished runs are in
-- none of them. A run with a wake time is healthy, and so is a run with a token (CHECKs of the table).
--
-- Unless count_limit is null, no more than that many queued runs are read. A longer queue is the scope's
-- unfinished count minus its runs in all other states, which are read up to the limit too.
SELECT
    wanted.scope_key,
    coalesce(partition.max_active, policy.max_active) AS cap,
    partition.max_active IS NOT NULL AS overridden,
    coalesce(policy.policy_version, 0) AS default_version,
    coalesce(partition.partition_version, 0) AS override_version,
    greatest(
        queued.due,
        schedule.unfinished_count - ready.due - ready.early - claimed.total - inactive.total
    ) AS queued,
    queued.due IS DISTINCT FROM %(count_limit)s::bigint OR inactive.total IS NOT NULL AS queued_is_exact,
    ready.due AS admitted_ready,
    claimed.admitted AS admitted_claimed,
    places.total AS stopping,
    -- Without a cap there is no debt: greatest() ignores the null.
    greatest(
        ready.due + ready.early + claimed.admitted + places.total - coalesce(partition.max_active, policy.max_active),
        0
    ) AS debt,
    coalesce(schedule.unfinished_count, 0) AS unfinished,
    statement_timestamp() - least(queued.oldest, ready.oldest) AS oldest_due_wait,
    schedule.ring_position,
    coalesce(partition.admission_epoch, 0) AS admission_epoch,
    coalesce(policy.admission_mode, 'legacy') AS mode,
    coalesce(partition.weight, 1) AS weight,
    coalesce(partition.rate, policy.rate) AS rate,
    coalesce(
        partition.burst, policy.burst, CASE WHEN coalesce(partition.rate, policy.rate) IS NOT NULL THEN 1 END
    ) AS burst,
    nullif(partition.group_key, partition.scope_key) AS parent,
    (partition.group_key = partition.scope_key) IS TRUE AS is_parent,
    partition.paused IS TRUE AS paused,
    partition.paused_until,
    partition.queue_pauses::text,
    statement_timestamp() AS now,
    partition.max_backlog,
    partition.queue_caps::text,
    policy.queue_caps::text AS default_queue_caps,
    partition.queue_rates::text,
    policy.queue_rates::text AS default_queue_rates,
    (
        SELECT jsonb_object_agg(queue_name, total)::text
        FROM (
            SELECT queue_name, count(*) AS total FROM tenantfair_admitted(wanted.scope_key)
            WHERE policy.queue_caps <> '{}' AND policy.queue_caps ? queue_name
            GROUP BY queue_name
        ) AS capped
    ) AS admitted_by_queue,
    CASE WHEN first_work.is_held THEN first_work.reason END AS held_by,
    CASE WHEN first_work.is_held THEN nullif(first_work.ready_at, 'infinity') END AS held_until,
    (
        policy.admission_mode = 'tenant_fair'
        AND coalesce(first_work.ready_at > statement_timestamp(), schedule.in_ring)
    ) IS TRUE AS parked,
    policy.initialized_at IS NOT NULL AS initialized
FROM unnest(%(scope_keys)s::text[]) AS wanted (scope_key)
LEFT JOIN tenantfair_policy AS policy
    ON policy.id = 1
LEFT JOIN tenantfair_partition AS partition
    ON partition.scope_key = wanted.scope_key
LEFT JOIN tenantfair_schedule AS schedule
    ON schedule.scope_key = wanted.scope_key
CROSS JOIN LATERAL (
    SELECT
        count(*) AS due,
        min(wake_at) AS oldest
    FROM (
        SELECT wake_at
        FROM tenantfair_run
        WHERE scope_key = wanted.scope_key
            AND wake_at IS NOT NULL
            AND tenant_admitted_at IS NULL
            AND wake_at <= statement_timestamp()
        ORDER BY wake_at
        LIMIT %(count_limit)s::bigint
    ) AS head
) AS queued
-- Scheduled, waiting and poisoned runs. Null where they are not needed, or too many to count. The scope is
-- given as a range, so that only its partial index has the order, whatever the statistics say.
CROSS JOIN LATERAL (
    SELECT
        CASE
            WHEN queued.due = %(count_limit)s::bigint AND count(*) < %(count_limit)s::bigint THEN count(*)
        END AS total
    FROM (
        (
            SELECT 1
            FROM tenantfair_run
            WHERE scope_key = wanted.scope_key
                AND wake_at IS NOT NULL
                AND tenant_admitted_at IS NULL
                AND wake_at > statement_timestamp()
            ORDER BY wake_at
            LIMIT %(count_limit)s::bigint
        )
        UNION ALL
        (
            SELECT 1
            FROM tenantfair_run
            WHERE scope_key BETWEEN wanted.scope_key AND wanted.scope_key
                AND status = 'waiting'
            ORDER BY scope_key, id
            LIMIT %(count_limit)s::bigint
        )
        UNION ALL
        (
            SELECT 1
            FROM tenantfair_run
            WHERE scope_key BETWEEN wanted.scope_key AND wanted.scope_key
                AND poisoned_at IS NOT NULL
            ORDER BY scope_key, id
            LIMIT %(count_limit)s::bigint
        )
    ) AS runs
    WHERE queued.due = %(count_limit)s::bigint
) AS inactive
CROSS JOIN LATERAL (
    SELECT
        count(*) FILTER (WHERE wake_at <= statement_timestamp()) AS due,
        -- Runs that are admitted and not yet due have no count of their own, but use the cap.
        count(*) FILTER (WHERE wake_at > statement_timestamp()) AS early,
        min(wake_at) FILTER (WHERE wake_at <= statement_timestamp()) AS oldest
    FROM tenantfair_run
    WHERE scope_key = wanted.scope_key
        AND wake_at IS NOT NULL
        AND tenant_admitted_at IS NOT NULL
) AS ready
CROSS JOIN LATERAL (
    SELECT
        count(*) AS total,
        count(tenant_admitted_at) AS admitted
    FROM tenantfair_run
    WHERE scope_key = wanted.scope_key
        AND claim_token IS NOT NULL
) AS claimed
CROSS JOIN LATERAL (SELECT count(*) AS total FROM tenantfair_place WHERE scope_key = wanted.scope_key) AS places
-- The work that can start first, as the claim judges it; due work comes before future work.
LEFT JOIN LATERAL (
    SELECT
        work.ready_at,
        work.reason,
        work.due_at <= statement_timestamp() AND work.ready_at > statement_timestamp() AS is_held
    FROM tenantfair_outlook(wanted.scope_key, statement_timestamp()) AS work
    WHERE policy.admission_mode = 'tenant_fair'
    ORDER BY work.due_at > statement_timestamp(), work.ready_at, work.due_at
    LIMIT 1
) AS first_work
    ON true
