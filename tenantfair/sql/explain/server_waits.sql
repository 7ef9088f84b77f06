-- The sessions of the project's databases that have waited for some time, by what they wait for: a row without a
-- holder for a synchronous standby, and then a row for each holder at the root of a chain of locks, the worst first.
--
-- Without pg_read_all_stats, another role's session has no state and no age, and its wait for a standby is hidden.
WITH RECURSIVE
own_session AS MATERIALIZED (
    SELECT pid, state, wait_event_type, wait_event, query_start, xact_start FROM pg_stat_activity
    WHERE datname = current_database() OR datname = ANY (%(databases)s::name[])
),
waiter AS MATERIALIZED (
    SELECT
        pid,
        clock_timestamp() - waitstart >= %(age)s AS is_long,
        -- It only wants to read or write a table that every claim or report needs.
        mode IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock') AND locktype = 'relation'
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND relation::regclass::text ~ '^tenantfair_(run|policy|partition|schedule|workerstatus)$'
            AS needs_own_table,
        -- pg_blocking_pids() is costly, so the first that wants a lock stands for all that want the same.
        first_value(pid) OVER (
            PARTITION BY
                locktype, database, relation, page, tuple, virtualxid, transactionid::text, classid, objid, objsubid, mode
            ORDER BY waitstart
        ) AS first_pid
    FROM pg_locks
    WHERE NOT granted AND EXISTS (SELECT FROM own_session WHERE wait_event_type = 'Lock' OR state IS NULL)
),
link AS MATERIALIZED (
    SELECT first_pid, unnest(pg_blocking_pids(first_pid)) AS blocker FROM waiter WHERE pid = first_pid
),
chain AS (
    SELECT first_pid, blocker FROM link
    UNION
    SELECT chain.first_pid, link.blocker
    FROM chain JOIN waiter ON waiter.pid = chain.blocker JOIN link ON link.first_pid = waiter.first_pid
),
root AS (
    SELECT blocker, count(*) AS sessions, bool_or(needs_own_table) AS blocks_workers
    FROM chain JOIN waiter USING (first_pid)
    WHERE is_long AND pid IN (SELECT pid FROM own_session) AND blocker NOT IN (SELECT pid FROM waiter)
    GROUP BY blocker
)
SELECT sessions, holder, blocks_workers
FROM (
    SELECT count(*), '', true, NULL::timestamptz FROM own_session
    -- A statement can commit often. PostgreSQL reads the wait anew, but the rest only once in a transaction.
    WHERE wait_event = 'SyncRep' AND state = 'active' AND now() - greatest(query_start, xact_start) >= %(age)s
    HAVING count(*) > 0
    UNION ALL
    SELECT
        sessions,
        CASE WHEN blocker = 0 THEN 'a prepared transaction' ELSE concat_ws(
            ', ',
            'pid ' || blocker,
            'application ' || quote_literal(coalesce(application_name, '')),
            state,
            'open for ' || extract(epoch FROM clock_timestamp() - xact_start)::integer || ' s'
        ) END,
        blocks_workers,
        xact_start
    FROM root LEFT JOIN pg_stat_activity ON pid = blocker
) AS found (sessions, holder, blocks_workers, since)
ORDER BY holder <> '', sessions DESC, since, holder
