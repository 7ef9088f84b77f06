-- Identifies a database on a running server, also through a pooler.
SELECT current_database(), extract(epoch FROM pg_postmaster_start_time())
