-- Work that could start and does not, by kind. The claim's own functions say what could start, so a cap, a rate or a
-- pause is never mistaken for a stall. The legacy engine has no limits: all due work could start.
WITH policy AS (
    SELECT
        admission_mode = 'tenant_fair' AS is_fair,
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
        AND (run.key_held_since <= (SELECT stalled_before FROM policy)) IS NOT FALSE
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
-- The tenants and groups that have had a start or a finish lately.
moving AS MATERIALIZED (
    SELECT DISTINCT coalesce(part.group_key, run.scope_key) AS scope_key
    FROM tenantfair_run AS run
    LEFT JOIN tenantfair_partition AS part ON part.scope_key = run.scope_key
    WHERE greatest(run.last_attempted_at, run.finished_at) > (SELECT stalled_before FROM policy)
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
    WHERE NOT EXISTS (SELECT FROM moving WHERE moving.scope_key = waiting.scope_key)
        AND queue_name <> ALL (%(unserved)s::text[]) AND NOT tenants <@ %(served)s::text[]
    GROUP BY scope_key
    UNION ALL
    SELECT
        'queue_unserved',
        sum(number),
        'queue ' || quote_literal(queue_name) || ' has ' || sum(number) || ' due runs, the first since '
        || date_trunc('second', min(since))
    FROM waiting
    WHERE queue_name = ANY (%(unserved)s::text[])
    GROUP BY queue_name
    UNION ALL
    SELECT 'claim_expired', sum(number), quote_literal(scope_key) || ' has ' || sum(number)
    FROM expired
    WHERE NOT EXISTS (
        SELECT FROM tenantfair_outlook(expired.scope_key, statement_timestamp(), p_own_work => true) AS work
        WHERE work.queue_name = expired.queue_name AND NOT work.is_queued
        HAVING bool_and(work.reason IS NOT NULL)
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
