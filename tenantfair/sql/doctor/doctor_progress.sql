-- Work that could start and does not, by kind. The claim's own functions say what could start, so a cap, a rate or a
-- pause is never mistaken for a stall. The legacy engine has no limits: all due work could start.
WITH policy AS (
    SELECT
        admission_mode = 'tenant_fair' AS is_fair,
        statement_timestamp() - make_interval(secs => lease_seconds) AS live_after,
        statement_timestamp() - make_interval(secs => lease_seconds * %(leases)s::double precision) AS expired_before,
        statement_timestamp() - make_interval(secs => %(stalled_after)s::double precision) AS stalled_before
    FROM tenantfair_policy
    WHERE id = 1
),
-- Runs that have been due for a long time. A member's runs count for its parent.
due AS MATERIALIZED (
    SELECT
        coalesce(part.group_key, run.scope_key) AS scope_key, run.queue_name, count(*) AS number,
        min(run.wake_at) AS since, array_agg(DISTINCT run.scope_key) AS tenants
    FROM tenantfair_run AS run
    LEFT JOIN tenantfair_partition AS part ON part.scope_key = run.scope_key
    WHERE run.status = 'running' AND run.wake_at <= (SELECT stalled_before FROM policy)
    GROUP BY 1, 2
),
outlook AS MATERIALIZED (
    SELECT
        turn.scope_key, work.queue_name, min(work.ready_at) AS ready_at, bool_or(work.reason = 'paused') AS is_paused
    FROM (SELECT DISTINCT scope_key, unnest(tenants) AS tenant FROM due WHERE (SELECT is_fair FROM policy)) AS turn
    CROSS JOIN tenantfair_outlook(turn.tenant, statement_timestamp(), p_own_work => true) AS work
    GROUP BY 1, 2
),
waiting AS MATERIALIZED (
    SELECT due.*
    FROM due
    CROSS JOIN policy
    LEFT JOIN outlook USING (scope_key, queue_name)
    WHERE NOT policy.is_fair OR outlook.ready_at <= policy.stalled_before
),
-- Queues that a worker is known to serve: a run was started lately, or is held under a live lease.
served AS MATERIALIZED (
    SELECT run.queue_name, bool_or(run.last_attempted_at > policy.stalled_before) AS has_start
    FROM tenantfair_run AS run
    CROSS JOIN policy
    WHERE run.last_attempted_at > policy.stalled_before OR run.claimed_at > policy.live_after
    GROUP BY run.queue_name
),
-- Served queues that have a backlog. Their workers are busy, so their other queues may only be waiting behind it.
-- `queues` is that worker's set of queues, from its cursor. If no set has the queue, it is null: the worker serves all.
busy AS (
    SELECT stored.queues
    FROM served
    LEFT JOIN tenantfair_cursor AS stored ON served.queue_name = ANY (stored.queues)
    WHERE served.queue_name IN (SELECT queue_name FROM waiting)
),
expired AS MATERIALIZED (
    SELECT run.scope_key, run.queue_name, count(*) AS number
    FROM tenantfair_run AS run
    WHERE run.claim_token IS NOT NULL AND run.claimed_at < (SELECT expired_before FROM policy)
    GROUP BY 1, 2
),
broken (kind, rank, example) AS (
    SELECT
        'stalled',
        sum(number),
        quote_literal(scope_key) || ' has ' || sum(number) || ' due runs, the first since '
        || date_trunc('second', min(since)) || ', in queue ' || string_agg(quote_literal(queue_name), ', ' ORDER BY queue_name)
    FROM waiting
    WHERE NOT EXISTS (SELECT FROM served WHERE has_start) AND NOT tenants <@ %(borrowers)s::text[]
    GROUP BY scope_key
    UNION ALL
    SELECT
        'queue_unserved',
        sum(number),
        'queue ' || quote_literal(queue_name) || ' has ' || sum(number) || ' due runs, the first since '
        || date_trunc('second', min(since))
    FROM waiting
    WHERE (SELECT is_fair FROM policy)
        AND queue_name NOT IN (SELECT queue_name FROM served)
        AND NOT EXISTS (SELECT FROM busy WHERE (waiting.queue_name = ANY (busy.queues)) IS NOT FALSE)
        -- Workers serve other queues, or there are cursors for sets of queues and none includes this one.
        AND (
            EXISTS (SELECT FROM served)
            OR NOT (SELECT bool_or(waiting.queue_name = ANY (stored.queues)) FROM tenantfair_cursor AS stored)
        )
    GROUP BY queue_name
    UNION ALL
    SELECT 'claim_expired', sum(number), quote_literal(scope_key) || ' has ' || sum(number)
    FROM expired
    WHERE NOT EXISTS (
        SELECT FROM tenantfair_outlook(expired.scope_key, statement_timestamp(), p_own_work => true) AS work
        WHERE work.queue_name = expired.queue_name AND NOT work.is_queued
        HAVING bool_and(work.reason IS NOT DISTINCT FROM 'paused')
    )
    GROUP BY scope_key
    UNION ALL
    SELECT 'paused', 0, quote_literal(scope_key) || ' has paused runs in queue ' || quote_literal(queue_name)
    FROM outlook
    -- doctor_moves reports the tenants that a move holds.
    WHERE is_paused AND scope_key NOT IN (
        SELECT scope_key FROM tenantfair_partition WHERE num_nonnulls(moved_to, moving_from) > 0
    )
    UNION ALL
    SELECT 'wakeup_lost', 0, quote_literal(lost.scope_key)
    FROM unnest((tenantfair_find_lost(statement_timestamp(), 0, 2147483647)).lost) AS lost (scope_key)
)
SELECT kind, count(*) AS number, (array_agg(example ORDER BY rank DESC, example))[1:%(most)s::integer] AS examples
FROM broken
GROUP BY kind
