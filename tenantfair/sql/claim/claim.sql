-- One claim with the domain's lease and attempts, by the database's clock. The fallbacks let the function itself
-- report a missing policy row.
--
-- `own` says that the transaction is the claim's alone. Its commit then does not wait for the disk if `unflushed` is
-- set, if nothing was granted, or if another claim was under way, because the claims behind it would wait too.
-- `contended` reports the last case, so that the caller waits before a run starts (claim/durability.py).

SELECT
    claimed.row_kind,
    claimed.error_reason,
    claimed.disposition,
    claimed.visit_ordinal,
    claimed.outcome_ordinal,
    -- a lease, or a poisoned run
    claimed.run_id,
    claimed.tenant_id,
    claimed.task_path,
    claimed.args::text AS args,
    claimed.kwargs::text AS kwargs,
    claimed.state::text AS state,
    claimed.signals::text AS signals,
    claimed.checkpoint_seq,
    claimed.failures,
    claimed.retry_limit,
    claimed.abandons,
    claimed.queue_name,
    claimed.backend,
    claimed.enqueued_at,
    claimed.started_at,
    claimed.errors::text AS errors,
    claimed.worker_ids::text AS worker_ids,
    claimed.claim_token,
    claimed.claimed_at,
    claimed.claim_attempt,
    claimed.poisoned_at,
    claimed.poison_reason,
    claimed.work_class,
    claimed.eligible_at,
    extras.priority,
    extras.trace_context,
    -- the call
    claimed.inspections,
    claimed.outcome_count,
    claimed.denials::text AS denials,
    claimed.laps_before,
    claimed.cursor_before,
    claimed.laps_after,
    claimed.cursor_after,
    extract(epoch FROM claimed.eligible_at - at.now)::float8 AS next_in,
    at.contended
FROM (
    SELECT
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS now,
        -- The claim's advisory lock, taken here already if it is free.
        %(own)s::boolean AND NOT pg_try_advisory_xact_lock(
            8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint
        ) AS contended,
        (
            SELECT ARRAY[found.lease_seconds, found.max_attempts]
            FROM tenantfair_policy AS found
            -- From the end, where the newest version of the row is.
            WHERE found.id >= 1
            ORDER BY found.id DESC
            LIMIT 1
        ) AS lease_and_attempts
) AS at
CROSS JOIN LATERAL tenantfair_claim(
    at.now,
    at.now - make_interval(secs => coalesce(at.lease_and_attempts[1], 60)),
    %(demand)s::integer,
    coalesce(at.lease_and_attempts[2], 5),
    %(preference)s::text,
    %(trace)s::boolean
) AS claimed
CROSS JOIN LATERAL tenantfair_lease_extras(claimed.run_id) AS extras
WHERE CASE
    WHEN claimed.row_kind = 'call'
        AND (%(unflushed)s::boolean OR at.contended OR %(own)s::boolean AND claimed.outcome_count = 0)
    THEN set_config('synchronous_commit', 'off', true) IS NOT NULL
    ELSE true
END
