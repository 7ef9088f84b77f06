-- Whether this transaction keeps its snapshot, and whether it has written or locked runs, batches or limits.
--
-- The tables' locks also show an enqueue that another run has absorbed, and members that are not counted yet. A
-- rollback to a savepoint releases them. pg_locks is read only if the transaction has written anything.

SELECT
    current_setting('transaction_isolation') IN ('repeatable read', 'serializable') AS keeps_snapshot,
    pg_current_xact_id_if_assigned() IS NOT NULL AND EXISTS (
        SELECT
        FROM pg_locks
        WHERE pid = pg_backend_pid()
            AND relation = ANY ('{tenantfair_run, tenantfair_batch, tenantfair_partition, tenantfair_policy}'::regclass[])
            AND mode <> 'AccessShareLock'
    ) AS has_written
