-- Those of the named workers that have a session on this database.
SELECT worker_id
FROM unnest(%(workers)s::text[]) AS worker_id
WHERE worker_id::name IN (SELECT application_name FROM pg_stat_activity WHERE datname = current_database())
