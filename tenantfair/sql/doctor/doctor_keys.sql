-- The serial keys that have several holders, or none and no open handover. Each comes with its oldest run.
SELECT scope_key, serial_key, (array_agg(run_id ORDER BY enqueued_at, id))[1], count(key_held_since)
FROM tenantfair_run AS run
WHERE serial_key IS NOT NULL AND finished_at IS NULL
    AND scope_key NOT IN (
        SELECT scope_key FROM tenantfair_partition WHERE coalesce(moved_to, moving_from, move_state ->> 'held_on') IS NOT NULL
    )
    AND NOT EXISTS (
        SELECT FROM tenantfair_handovers() AS open WHERE (open.scope_key, open.serial_key) = (run.scope_key, run.serial_key)
    )
GROUP BY scope_key, serial_key
HAVING count(key_held_since) <> 1
ORDER BY scope_key, serial_key
