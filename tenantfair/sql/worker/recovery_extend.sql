-- Renews every worker's leases and places that were live when an outage began, `seconds` ago, and are more than half over now.

WITH lease AS MATERIALIZED (
    SELECT clock_timestamp() AS now, make_interval(secs => lease_seconds) AS length
    FROM tenantfair_policy
    WHERE id = 1
),
endangered AS MATERIALIZED (
    SELECT run.id
    FROM tenantfair_run AS run
    WHERE run.claim_token IS NOT NULL
        AND run.claimed_at >= (SELECT now - make_interval(secs => %(seconds)s::float8) - length FROM lease)
        AND run.claimed_at < (SELECT now - length / 2 FROM lease)
    FOR NO KEY UPDATE SKIP LOCKED
),
renewed AS (
    UPDATE tenantfair_run AS run
    SET claimed_at = (SELECT now FROM lease)
    FROM endangered
    WHERE run.id = endangered.id
)
SELECT tenantfair_spare_places(now - make_interval(secs => %(seconds)s::float8) - length, now - length / 2, now, NULL)
FROM lease
