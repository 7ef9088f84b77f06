-- Whether this session cannot write, and whether that is the server's doing rather than the session's own SET.

SELECT
    current_setting('transaction_read_only')::boolean AS is_read_only,
    pg_is_in_recovery() OR setting.reset_val::boolean AS is_imposed
FROM pg_settings AS setting
WHERE setting.name = 'default_transaction_read_only'
