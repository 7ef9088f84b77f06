-- Writes a worker's row, and returns whether it has been asked to drain. A row that was deleted, or lost in a
-- failover, is written again.
INSERT INTO tenantfair_workerstatus (
    id, worker_id, host, pid, version, queues, threads, busy, run_ids, is_listening, is_draining, started_at, seen_at,
    settings_digest, retention, reserve, awaited
)
VALUES (
    %(id)s, %(worker_id)s, %(host)s, %(pid)s, %(version)s, to_jsonb(%(queues)s::text[]), %(threads)s, %(busy)s,
    to_jsonb(%(run_ids)s::uuid[]), %(is_listening)s, %(is_draining)s, statement_timestamp() - %(uptime)s,
    statement_timestamp(), %(settings_digest)s, %(retention)s::jsonb, %(reserve)s, %(awaited)s::jsonb
)
ON CONFLICT (id) DO UPDATE SET
    busy = excluded.busy,
    reserve = excluded.reserve,
    run_ids = excluded.run_ids,
    awaited = excluded.awaited,
    is_listening = excluded.is_listening,
    is_draining = excluded.is_draining,
    seen_at = excluded.seen_at
RETURNING drain_requested_at IS NOT NULL
