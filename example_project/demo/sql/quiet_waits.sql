-- For each run of a quiet tenant: whether it has started, and the seconds that it waited or has waited so far.
SELECT started_at IS NOT NULL, extract(epoch FROM coalesce(started_at, now()) - enqueued_at)::float
FROM tenantfair_run
WHERE starts_with(tenant_id, 'quiet-')
