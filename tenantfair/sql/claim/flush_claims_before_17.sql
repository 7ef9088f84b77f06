-- As flush_claims.sql, where PostgreSQL cannot be told to write a message to disk at once: the commit does it.

SELECT pg_logical_emit_message(true, 'tenantfair', '')
