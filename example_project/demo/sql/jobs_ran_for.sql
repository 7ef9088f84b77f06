-- Whether the first job started at least so many seconds ago.
SELECT min(started_at) + make_interval(secs => %s) <= now()
FROM tenantfair_run
WHERE args ->> 0 <> ''
