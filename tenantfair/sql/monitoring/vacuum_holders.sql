-- What keeps vacuum from removing this database's dead rows, the oldest first. `seconds` is null where the server does
-- not tell: for a standby, and without pg_read_all_stats for the sessions of other roles.
SELECT label, seconds, is_unused
FROM (
    SELECT
        concat_ws(
            ', ',
            CASE WHEN datid IS NULL THEN 'a standby' END,
            'pid ' || pid,
            'application ' || quote_literal(coalesce(application_name, '')),
            state,
            'in a transaction for ' || extract(epoch FROM clock_timestamp() - xact_start)::integer || ' s',
            'database ' || quote_literal(nullif(datname, current_database()))
        ),
        extract(epoch FROM clock_timestamp() - xact_start)::float8,
        false,
        age(backend_xid),
        -- In another database, only a transaction that has written counts.
        CASE WHEN (datname <> current_database()) IS NOT TRUE THEN age(backend_xmin) END
    FROM pg_stat_activity
    WHERE pid <> pg_backend_pid() AND usesysid IS NOT NULL AND leader_pid IS NULL
        AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
    UNION ALL
    SELECT
        concat_ws(
            ', ',
            'prepared transaction ' || quote_literal(gid)
                || ' for ' || extract(epoch FROM clock_timestamp() - prepared)::integer || ' s',
            'database ' || quote_literal(nullif(database, current_database()))
        ),
        extract(epoch FROM clock_timestamp() - prepared), false, age(transaction), NULL
    FROM pg_prepared_xacts
    UNION ALL
    SELECT
        'replication slot ' || quote_literal(slot_name) || CASE WHEN active THEN ' of a standby, ' ELSE ', not in use, ' END
            || age(xmin) || ' transactions behind',
        NULL, NOT active, NULL, age(xmin)
    FROM pg_replication_slots
) AS holder (label, seconds, is_unused, write_age, snapshot_age)
WHERE greatest(write_age, snapshot_age) IS NOT NULL
-- Every later snapshot is as old as the oldest transaction that has written, so that one comes first.
ORDER BY greatest(write_age, snapshot_age) DESC, write_age DESC NULLS LAST, seconds DESC NULLS LAST
