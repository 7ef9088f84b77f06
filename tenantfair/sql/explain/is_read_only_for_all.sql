-- Whether the server or the database is read-only. A role's or a client's own setting says nothing about workers.
SELECT pg_is_in_recovery() OR reset_val::boolean AND source NOT IN ('user', 'database user', 'client')
FROM pg_settings
WHERE name = 'default_transaction_read_only'
