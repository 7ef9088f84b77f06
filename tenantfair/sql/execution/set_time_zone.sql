-- Sets the session's time zone, as Django does on a new connection. The parameter goes straight to libpq.

SELECT pg_catalog.set_config('TimeZone', $1, false)
