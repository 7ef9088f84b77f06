-- The limits on the connections of the named workers, each with the sessions that count towards it now.
-- The role is that of the workers' sessions, because the caller may be a monitoring role with a limit of its own.
-- With NULL for the workers, it is that of this session.
-- It reads only those columns of pg_stat_activity that every role may see.

WITH session AS MATERIALIZED (
    SELECT
        datid,
        usesysid,
        datname = current_database()
            AND coalesce(application_name = ANY(%(workers)s::name[]), pid = pg_backend_pid()) AS is_worker
    FROM pg_stat_activity
    WHERE datid IS NOT NULL AND usesysid IS NOT NULL
),
limited_role AS (
    SELECT oid, rolconnlimit
    FROM pg_roles
    WHERE NOT rolsuper AND oid IN (SELECT usesysid FROM session WHERE is_worker)
)
SELECT
    'max_connections' AS name,
    current_setting('max_connections')::integer
        - current_setting('superuser_reserved_connections')::integer
        - coalesce(current_setting('reserved_connections', true)::integer, 0) AS allowed,
    (SELECT count(*) FROM session) AS used,
    pg_backend_pid() AS pid
UNION ALL
SELECT
    'the role''s CONNECTION LIMIT',
    rolconnlimit,
    (SELECT count(*) FROM session WHERE usesysid = limited_role.oid),
    pg_backend_pid()
FROM limited_role
WHERE rolconnlimit >= 0
UNION ALL
SELECT
    'the database''s CONNECTION LIMIT',
    datconnlimit,
    (SELECT count(*) FROM session WHERE datid = pg_database.oid),
    pg_backend_pid()
FROM pg_database
WHERE datname = current_database() AND datconnlimit >= 0 AND EXISTS (SELECT FROM limited_role)
