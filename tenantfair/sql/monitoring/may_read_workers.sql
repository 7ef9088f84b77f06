-- Whether the workers' reports can be read now. That right is optional, and a lock on them must delay no work.
SELECT has_table_privilege('tenantfair_workerstatus', 'SELECT') AND NOT EXISTS (
    SELECT FROM pg_locks
    WHERE relation = 'tenantfair_workerstatus'::regclass
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND mode = 'AccessExclusiveLock'
        AND pid <> pg_backend_pid()
)
