-- The role, and whether this transaction may read and store shared gauges. Trying would fill the server's log.

SELECT
    current_user::text,
    has_table_privilege('tenantfair_survey', 'SELECT'),
    has_table_privilege('tenantfair_survey', 'UPDATE') AND NOT current_setting('transaction_read_only')::boolean
