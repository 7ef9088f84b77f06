-- By queue: the running runs, the runs that the FIFO engine could start if `is_fifo` is set, and the rows read.
SELECT queue_name, count(*) FILTER (WHERE is_running), count(*) FILTER (WHERE is_due AND %(is_fifo)s), count(*)
FROM (
    (
        SELECT
            queue_name,
            claimed_at >= (SELECT tenantfair_expired_before()) AS is_running,
            claimed_at < (SELECT tenantfair_cutoff(max(lease_recovery), tenantfair_expired_before()) FROM tenantfair_policy) AS is_due
        FROM tenantfair_run WHERE claim_token IS NOT NULL
        ORDER BY scope_key, claimed_at LIMIT %(runs)s
    )
    UNION ALL
    (
        SELECT queue_name, false, true FROM tenantfair_run
        WHERE %(is_fifo)s AND status = 'running' AND wake_at <= statement_timestamp()
        ORDER BY wake_at LIMIT %(runs)s
    )
) AS run
GROUP BY queue_name
