-- Counts of the whole domain. Each reads one partial index and stops at count_limit.
SELECT
    (
        SELECT count(*) FROM (SELECT FROM tenantfair_schedule WHERE in_ring ORDER BY ring_position LIMIT %(count_limit)s) AS ring
    ) AS tenants,
    (
        SELECT count(*) FROM (
            SELECT FROM tenantfair_run WHERE status = 'running' AND wake_at <= statement_timestamp()
            ORDER BY wake_at LIMIT %(count_limit)s
        ) AS runs
    ) AS due,
    (
        SELECT count(*) FROM (
            SELECT FROM tenantfair_run WHERE status = 'running' AND wake_at > statement_timestamp()
            ORDER BY wake_at LIMIT %(count_limit)s
        ) AS runs
    ) AS scheduled,
    (
        SELECT count(*) FROM (
            SELECT FROM tenantfair_run WHERE status = 'waiting' ORDER BY scope_key, id LIMIT %(count_limit)s
        ) AS runs
    ) AS waiting,
    (
        SELECT count(*) FROM (
            SELECT FROM tenantfair_run WHERE poisoned_at IS NOT NULL ORDER BY scope_key, id LIMIT %(count_limit)s
        ) AS runs
    ) AS poisoned,
    (
        SELECT count(*) FROM (SELECT FROM tenantfair_run WHERE status = 'failed' ORDER BY id LIMIT %(count_limit)s) AS runs
    ) AS failed,
    claimed.total - claimed.expired AS running,
    claimed.expired,
    greatest(
        claimed.last_start,
        (
            SELECT max(last_attempted_at) FROM (
                SELECT last_attempted_at FROM tenantfair_run WHERE finished_at IS NOT NULL
                ORDER BY finished_at DESC LIMIT 100
            ) AS runs
        )
    ) AS last_start,
    (SELECT bool_or(paused AND admission_mode = 'tenant_fair') IS TRUE FROM tenantfair_policy) AS is_paused
FROM (
    SELECT
        count(*) AS total,
        count(*) FILTER (WHERE claimed_at < (SELECT tenantfair_expired_before())) AS expired,
        max(last_attempted_at) AS last_start
    FROM (
        SELECT claimed_at, last_attempted_at FROM tenantfair_run WHERE claim_token IS NOT NULL
        ORDER BY scope_key, claimed_at LIMIT %(count_limit)s
    ) AS runs
) AS claimed
