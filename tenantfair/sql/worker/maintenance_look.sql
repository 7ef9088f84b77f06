-- All that an idle maintenance thread has to know. The braces stand for next_expiry.sql and periodic_next_row.sql.
SELECT
    current_setting('transaction_read_only')::boolean AS is_read_only,
    tenantfair_last_absorbed() IS NOT NULL AS has_absorbed,
    (({next_expiry}) <= clock_timestamp()) IS TRUE AS has_late,
    (
        SELECT min(wake_at) < '9001-01-01 00:00+00' FROM tenantfair_run
        WHERE status = 'running' AND wake_at > '9000-01-01 00:00+00'
    ) IS TRUE AS has_aside,
    (tenantfair_next_pause_end() <= clock_timestamp()) IS TRUE AS has_due_pause,
    (tenantfair_next_queue_resume() <= clock_timestamp()) IS TRUE AS has_due_queue,
    EXISTS (SELECT FROM tenantfair_handovers() WHERE not_before <= clock_timestamp()) AS has_handover,
    next_row.clock,
    next_row.check_at
FROM ({next_row}) AS next_row
