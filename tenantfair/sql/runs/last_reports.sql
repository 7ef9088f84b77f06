-- The workers that have not stopped cleanly, and the Unix time of the last report of any.
SELECT array_agg(worker_id), extract(epoch FROM max(seen_at))::float8 FROM tenantfair_workerstatus
