-- Claims with the domain's lease time and attempts. If the policy row is missing, the fallback values let the function
-- report that. Without `now`, the function reads the clock once it has its lock.
--
-- `own` says that the claim has the transaction to itself. Its commit then does not wait for the disk if `unflushed` is
-- set, if nothing was granted, or if another claim held the lock, because the claims behind it would wait too.
-- `contended` reports the last case, and `claim_due()` then waits for the disk before a run starts.

SELECT
    claimed.row_kind,
    claimed.error_reason,
    claimed.disposition,
    claimed.visit_ordinal,
    claimed.outcome_ordinal,
    claimed.work_class,
    claimed.eligible_at,
    {{ lease_fields }},
    CASE
        -- `at` was read before the wait for the lock, so it can miss a pause that came before the run was due or its
        -- lease had expired. The function reads the pauses again, which would be too slow for every run.
        WHEN at.paused_tasks ? (run).task_path
            OR (run).claim_token IS NOT NULL AND (claimed.eligible_at > at.began OR claimed.work_class = 'expired')
        THEN tenantfair_set_aside(claimed.run_id, claimed.eligible_at, claimed.work_class)
    END AS is_set_aside,
    -- the call
    claimed.inspections,
    claimed.outcome_count,
    claimed.denials::text AS denials,
    claimed.laps_before,
    claimed.cursor_before,
    claimed.laps_after,
    claimed.cursor_after,
    extract(epoch FROM claimed.eligible_at - at.began)::float8 AS next_in,
    at.contended
FROM (
    SELECT
        -- `next_in` counts from here, because the caller doesn't know how long the claim waited for its lock.
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS began,
        -- Takes the claim's advisory lock early if it is free.
        %(own)s::boolean AND NOT pg_try_advisory_xact_lock(
            8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint
        ) AS contended,
        -- Read by tenantfair_claim_queues.
        set_config('tenantfair.ahead', %(ahead)s::boolean::text, true) AS ahead,
        policy.*
    FROM (SELECT) AS always
    LEFT JOIN (
        SELECT lease_seconds, max_attempts, paused_tasks
        FROM tenantfair_policy
        -- Reads the index backwards, which finds the newest version of the row first.
        WHERE id >= 1
        ORDER BY id DESC
        LIMIT 1
    ) AS policy ON true
) AS at
CROSS JOIN LATERAL tenantfair_claim_queues(
    %(now)s::timestamptz,
    least(%(now)s::timestamptz - make_interval(secs => coalesce(at.lease_seconds, 60)), %(renewed_before)s::timestamptz),
    %(demand)s::integer,
    coalesce(at.max_attempts, 5),
    %(preference)s::text,
    false,
    %(queues)s::text[],
    %(reserve)s::integer
) AS claimed
-- In a select list, because a function in FROM fails if a column is added while the claim waits for the table.
CROSS JOIN LATERAL (SELECT tenantfair_claimed_run(claimed.run_id) AS run) AS stored
LEFT JOIN LATERAL (
    {{ run_payloads }}
    WHERE (run).claim_token IS NOT NULL AND pg_column_size(run) <= {{ payload_budget }}
        -- The tenant's isolation is from before the wait too. If a run came back meanwhile, as from a dead worker, its
        -- tenant may have just been marked, so claimed_payloads reads these later.
        AND (claimed.eligible_at <= at.began OR (run).enqueued_at > at.began)
    OFFSET 0
) AS payloads ON true
WHERE CASE
    WHEN claimed.row_kind = 'call'
        AND (%(unflushed)s::boolean OR at.contended OR %(own)s::boolean AND claimed.outcome_count = 0)
    THEN set_config('synchronous_commit', 'off', true) IS NOT NULL
    ELSE true
END
