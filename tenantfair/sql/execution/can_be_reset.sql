-- The process id of the server session that runs this statement, and whether the reset makes it like a new one.
--
-- The reset removes what a login trigger has set. It leaves dblink's connections, and the global variables of
-- languages such as PL/Python.

SELECT
    pg_catalog.pg_backend_pid(),
    NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtevent = 'login' AND evtenabled <> 'D')
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'dblink')
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_language WHERE lanispl AND lanname <> 'plpgsql')
