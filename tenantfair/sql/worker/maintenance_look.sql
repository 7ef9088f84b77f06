-- All that an idle maintenance thread has to know. next_row stands for periodic_next_row.sql.
SELECT
    current_setting('transaction_read_only')::boolean AS is_read_only,
    tenantfair_has_absorbed() AS has_absorbed,
    next_row.clock,
    next_row.check_at
FROM ({next_row}) AS next_row
