-- The latest runs whose leases have missed two heartbeats, unless they expired more than `seconds` ago. It locks their
-- tenants, so that marking them waits for nothing. A locked run is left out: the heartbeat skips it too.

SELECT run.run_id
FROM tenantfair_run AS run
JOIN tenantfair_partition AS part USING (scope_key)
CROSS JOIN (SELECT make_interval(secs => lease_seconds) AS length FROM tenantfair_policy WHERE id = 1) AS lease
WHERE run.claim_token IS NOT NULL
    AND run.claimed_at < statement_timestamp() - lease.length / 2
    AND run.claimed_at > statement_timestamp() - lease.length - make_interval(secs => %(seconds)s::float8)
ORDER BY run.claimed_at DESC
LIMIT 256
FOR NO KEY UPDATE OF part, run SKIP LOCKED
