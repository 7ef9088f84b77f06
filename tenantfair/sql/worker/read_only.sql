-- Whether this session is read-only, and whether the server or the session's own SET made it so.

SELECT
    current_setting('transaction_read_only')::boolean AS is_read_only,
    pg_is_in_recovery() OR setting.reset_val::boolean AS is_imposed
FROM pg_settings AS setting
WHERE setting.name = 'default_transaction_read_only'
