-- Counts the runs that wait for the keys of the given runs, up to a limit.
SELECT count(*)
FROM (
    SELECT FROM tenantfair_run AS holder
    CROSS JOIN LATERAL (
        SELECT FROM tenantfair_run
        WHERE scope_key = holder.scope_key AND serial_key = holder.serial_key AND finished_at IS NULL
            AND key_held_since IS NULL
        ORDER BY key_held_since, enqueued_at LIMIT %(limit)s
    ) AS behind
    WHERE holder.id = ANY (%(ids)s::bigint[])
    LIMIT %(limit)s
) AS counted
