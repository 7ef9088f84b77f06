-- Cancels the query of the session `pid`, and returns whether it could.
--
-- `own_pid` is what this connection was told at its start. If that is not the server's, a pooler is in
-- between, and `pid` names no server session either.

SELECT CASE
    WHEN pg_catalog.pg_backend_pid() = %(own_pid)s::bigint THEN pg_catalog.pg_cancel_backend(%(pid)s::integer)
    ELSE false
END
