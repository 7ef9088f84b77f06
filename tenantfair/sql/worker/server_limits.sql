-- How many connections this role may open to this database, and whether row-level security hides runs from it.

SELECT
    least(
        current_setting('max_connections')::integer,
        (SELECT nullif(rolconnlimit, -1) FROM pg_roles WHERE rolname = session_user AND NOT rolsuper),
        (
            SELECT nullif(datconnlimit, -1)
            FROM pg_database
            WHERE datname = current_database() AND NOT current_setting('is_superuser')::boolean
        )
    ) AS connection_limit,
    row_security_active('tenantfair_run') AS has_row_security
