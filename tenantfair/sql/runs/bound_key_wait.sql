-- Bounds the waits for unique keys in this transaction, unless the caller's lock_timeout is lower, and returns the
-- setting that was in force, for its restoration. It also reads the backlogs, as read_backlogs does.

WITH previous AS MATERIALIZED (
    SELECT current_setting('lock_timeout') AS lock_timeout, %(milliseconds)s::integer || 'ms' AS bound
)
SELECT
    lock_timeout,
    (SELECT json_agg(backlog)::text FROM tenantfair_backlogs(%(scope_keys)s::text[], %(default_quota)s::integer) AS backlog),
    set_config(
        'lock_timeout',
        CASE WHEN lock_timeout::interval BETWEEN interval '1 ms' AND bound::interval THEN lock_timeout ELSE bound END,
        true
    )
FROM previous
