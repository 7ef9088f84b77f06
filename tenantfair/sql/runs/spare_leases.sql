-- Gives the leases and places that an outage may have aged half a lease, or 30 s at most, to be renewed. Returns their
-- number, those seconds, and their new claimed_at as text.
--
-- A lease is left alone if it has been spared since its last renewal, or if a worker reported half a lease after that
-- renewal: the database then took writes, and the holder did not use it.

WITH bound AS MATERIALIZED (
    SELECT
        grace,
        clock_timestamp() - length + grace AS spared_at,
        greatest(leases_spared_up_to, to_timestamp(%(reported_at)s::float8) - length / 2, '-infinity') AS dead_at
    FROM tenantfair_policy
    CROSS JOIN make_interval(secs => lease_seconds) AS length
    CROSS JOIN least(length / 2, interval '30 seconds') AS grace
    WHERE id = 1
),
endangered AS MATERIALIZED (
    SELECT run.id
    FROM tenantfair_run AS run
    WHERE run.claim_token IS NOT NULL
        AND run.claimed_at > (SELECT dead_at FROM bound)
        AND run.claimed_at < (SELECT spared_at FROM bound)
        AND (%(of_anyone)s::boolean OR run.claimed_by = ANY (%(workers)s::text[]))
    FOR NO KEY UPDATE SKIP LOCKED
),
spared AS (
    UPDATE tenantfair_run
    SET claimed_at = (SELECT spared_at FROM bound)
    WHERE id = ANY (ARRAY (SELECT id FROM endangered))
)
SELECT
    count(*) + coalesce((
        SELECT tenantfair_spare_places(dead_at, spared_at, spared_at, CASE WHEN NOT %(of_anyone)s::boolean THEN coalesce(%(workers)s::text[], '{}') END)
        FROM bound
    ), 0),
    (SELECT extract(epoch FROM grace)::float8 FROM bound),
    (SELECT to_json(spared_at) #>> '{}' FROM bound)
FROM endangered
