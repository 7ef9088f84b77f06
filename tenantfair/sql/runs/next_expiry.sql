-- When the next run expires unless it starts, or null. The condition is that of tenantfair_run_next_expiry.
SELECT min(expires_at)
FROM tenantfair_run
WHERE expires_at IS NOT NULL AND num_nonnulls(started_at, finished_at, moving_to) = 0
