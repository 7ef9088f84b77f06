-- Marks the stored schedules that this worker's settings do not have. `schedules` maps each name of the settings to
-- its schedule, or to null if that is invalid. Such an entry is left as it is, and so is one that only some workers are
-- meant to have.
UPDATE tenantfair_periodictick AS tick
SET absent = coalesce(tick.absent, '{}') || found.absent
FROM (
    SELECT name, others.absent
    FROM tenantfair_periodictick AS stored
    CROSS JOIN LATERAL (
        SELECT stored.schedules - coalesce(%(schedules)s::jsonb ->> stored.name, '') AS absent
    ) AS others
    WHERE %(schedules)s::jsonb -> stored.name IS DISTINCT FROM 'null'
        AND NOT coalesce(stored.absent, '{}') ? 'partial'
        AND NOT coalesce(stored.absent, '{}') @> others.absent
    FOR NO KEY UPDATE OF stored SKIP LOCKED
) AS found
WHERE tick.name = found.name
