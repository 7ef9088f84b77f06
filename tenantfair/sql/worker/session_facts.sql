-- What a session of the worker has become once Django and the host's receivers have set it up.

SELECT
    pg_backend_pid(),
    current_setting('search_path'),
    nullif(current_user, session_user)::text AS assumed_role
