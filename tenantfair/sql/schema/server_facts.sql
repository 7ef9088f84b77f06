-- The server's version number and encoding, and this session's isolation level.
SELECT
    current_setting('server_version_num')::integer,
    current_setting('server_encoding'),
    current_setting('transaction_isolation')
