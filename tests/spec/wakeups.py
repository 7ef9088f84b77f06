"""A recount of the rule of parking, from the tables alone. It calls none of the package's functions.

A run that can start without a further write needs a nudge for its queue, or an alarm that is due
no later than that. As in a claim, either counts for the turn of the tenant that it names.
"""

# The ids of the runs whose wake-up is lost.
LOST = """
WITH slot AS (
    SELECT scope_key, queue_name::text FROM tenantfair_run WHERE tenant_admitted_at IS NOT NULL
    UNION ALL
    SELECT scope_key, queue_name FROM tenantfair_handover WHERE queue_name IS NOT NULL
),
tenant AS (
    SELECT
        part.*,
        coalesce(part.group_key, part.scope_key) AS turn,
        (SELECT count(*) FROM slot WHERE scope_key = part.scope_key) AS admitted
    FROM tenantfair_partition AS part
),
work AS (
    SELECT
        run.run_id,
        run.queue_name,
        own.turn,
        (own.queue_pauses -> run.queue_name ->> 'until')::timestamptz AS resumes_at,
        CASE policy.lease_recovery WHEN 'automatic' THEN make_interval(secs => policy.lease_seconds) END
            AS lease,
        CASE
            WHEN own.paused OR parent.paused OR policy.paused_queues ? run.queue_name THEN NULL
            WHEN own.queue_pauses -> run.queue_name ->> 'until' = 'infinity' THEN NULL
            WHEN run.claim_token IS NOT NULL AND policy.lease_recovery = 'manual' THEN NULL
            WHEN run.claim_token IS NOT NULL THEN run.claimed_at + make_interval(secs => policy.lease_seconds)
            WHEN run.tenant_admitted_at IS NOT NULL THEN run.wake_at
            WHEN own.admitted >= coalesce(own.max_active, policy.max_active) THEN NULL
            WHEN parent.max_active <= (SELECT sum(admitted) FROM tenant WHERE turn = own.turn) THEN NULL
            WHEN policy.queue_caps ? run.queue_name AND (
                (policy.queue_caps || coalesce(own.queue_caps, '{}')) ->> run.queue_name
            )::integer <= (
                SELECT count(*) FROM slot WHERE (scope_key, queue_name) = (run.scope_key, run.queue_name)
            ) THEN NULL
            ELSE greatest(
                run.wake_at,
                own.bucket_empty_at + coalesce(own.rate_micros, policy.rate_micros) * interval '1 us',
                parent.bucket_empty_at + parent.rate_micros * interval '1 us',
                (own.queue_buckets ->> run.queue_name)::timestamptz + interval '1 us' * (
                    (policy.queue_rates -> run.queue_name)
                    || coalesce(own.queue_rates -> run.queue_name, '{}') ->> 'rate_micros'
                )::bigint
            )
        END AS starts_at
    FROM tenantfair_run AS run
    JOIN tenant AS own USING (scope_key)
    LEFT JOIN tenant AS parent ON parent.scope_key = own.group_key
    JOIN tenantfair_policy AS policy ON policy.admission_mode = 'tenant_fair'
    WHERE run.wake_at IS NOT NULL OR run.claim_token IS NOT NULL
)
SELECT work.run_id::text FROM work
WHERE work.starts_at IS NOT NULL
    AND NOT EXISTS (
        SELECT FROM tenantfair_nudge AS nudge JOIN tenant USING (scope_key)
        WHERE tenant.turn = work.turn AND nudge.queue_name IN ('', work.queue_name)
    )
    AND NOT EXISTS (
        SELECT FROM tenantfair_alarm AS alarm JOIN tenant USING (scope_key)
        WHERE tenant.turn = work.turn
            AND least(alarm.due_at, alarm.claimed_at + work.lease)
                <= greatest(work.starts_at, work.resumes_at, clock_timestamp())
    )
ORDER BY 1
"""
