-- The sessions that may hold the row of a tenant or of its parent, which claims then skip. The likeliest is first.
--
-- A row's lock is only in its xmax. That is often a released savepoint's id, which no view leads back to its session.
-- So this names the older transactions that write to the table. It misses a row that several sessions have locked.
WITH
locked AS (
    SELECT xmax AS xid FROM tenantfair_partition
    WHERE scope_key = ANY (ARRAY[%(scope_key)s, (SELECT group_key FROM tenantfair_partition WHERE scope_key = %(scope_key)s)])
),
writer AS MATERIALIZED (
    SELECT session.*, locked.xid
    FROM locked
    JOIN pg_stat_activity AS session ON age(locked.xid) BETWEEN 1 AND age(session.backend_xid)
    -- Without pg_read_all_stats, another role's session has no age.
    WHERE session.datname = current_database()
        AND coalesce(clock_timestamp() - session.xact_start, interval '0') >= %(age)s
)
SELECT concat_ws(
    ', ',
    'pid ' || pid,
    'application ' || quote_literal(coalesce(application_name, '')),
    state,
    'open for ' || extract(epoch FROM clock_timestamp() - xact_start)::integer || ' s'
)
FROM writer
-- pg_xact_status() takes a 64-bit id, which is found by its distance from a known one.
CROSS JOIN pg_snapshot_xmin(pg_current_snapshot()) AS known
WHERE pg_xact_status((known::text::bigint + age(known::xid) - age(writer.xid))::text::xid8) = 'in progress'
    AND pid IN (
        SELECT pid FROM pg_locks
        WHERE relation = 'tenantfair_partition'::regclass AND mode IN ('RowShareLock', 'RowExclusiveLock')
    )
ORDER BY age(backend_xid) - age(writer.xid)
LIMIT 3
