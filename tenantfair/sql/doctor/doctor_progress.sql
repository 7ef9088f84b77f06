-- Expired claims, paused work and lost wake-ups. The claim's own functions say what a limit or a pause holds back.
WITH policy AS (
    SELECT
        admission_mode = 'tenant_fair' AS is_fair,
        statement_timestamp() - make_interval(secs => lease_seconds * %(leases)s::double precision) AS expired_before,
        statement_timestamp() - make_interval(secs => %(stalled_after)s::double precision) AS stalled_before
    FROM tenantfair_policy
    WHERE id = 1
),
-- The tenants whose runs have been due for a long time. A member's runs count for its parent.
due AS MATERIALIZED (
    SELECT DISTINCT coalesce(part.group_key, run.scope_key) AS scope_key, run.scope_key AS tenant
    FROM tenantfair_run AS run
    LEFT JOIN tenantfair_partition AS part ON part.scope_key = run.scope_key
    WHERE run.status = 'running' AND run.wake_at <= (SELECT stalled_before FROM policy)
        AND (run.key_held_since <= (SELECT stalled_before FROM policy)) IS NOT FALSE
        AND (SELECT is_fair FROM policy)
),
paused AS MATERIALIZED (
    SELECT
        due.scope_key,
        work.queue_name,
        bool_and(
            part.queue_pauses -> work.queue_name ? 'held_for'
            AND work.ready_at = tenantfair_resumes_at(part.queue_pauses, work.queue_name) IS TRUE
        ) AS is_hold
    FROM due
    JOIN tenantfair_partition AS part ON part.scope_key = due.tenant
    CROSS JOIN tenantfair_outlook(due.tenant, statement_timestamp(), p_own_work => true) AS work
    WHERE work.reason = 'paused'
    GROUP BY 1, 2
),
expired AS MATERIALIZED (
    SELECT run.scope_key, run.queue_name, count(*) AS number
    FROM tenantfair_run AS run
    WHERE run.claim_token IS NOT NULL AND run.claimed_at < (SELECT expired_before FROM policy)
    GROUP BY 1, 2
),
broken (kind, rank, example) AS (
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
        || CASE WHEN is_hold THEN ', which a task holds with RetryAfter' ELSE '' END
    FROM paused
    -- doctor_moves reports the tenants that a move holds.
    WHERE scope_key NOT IN (
        SELECT scope_key FROM tenantfair_partition WHERE num_nonnulls(moved_to, moving_from) > 0
    )
    UNION ALL
    SELECT 'wakeup_lost', 0, quote_literal(lost.scope_key)
    FROM unnest((tenantfair_find_lost(statement_timestamp(), 0, 2147483647)).lost) AS lost (scope_key)
)
SELECT kind, count(*) AS number, (array_agg(example ORDER BY rank DESC, example))[1:%(most)s::integer] AS examples
FROM broken
GROUP BY kind
