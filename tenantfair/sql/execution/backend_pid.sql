-- The process id of the server session that runs this statement.

SELECT pg_catalog.pg_backend_pid()
