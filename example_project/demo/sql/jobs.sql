-- Every stand-in that has started, except the one that warms up the worker.
SELECT
    args ->> 0,
    extract(epoch FROM enqueued_at)::float,
    extract(epoch FROM started_at)::float,
    extract(epoch FROM finished_at)::float,
    status = 'completed'
FROM tenantfair_run
WHERE args ->> 0 <> '' AND started_at IS NOT NULL
