-- Extends the leases whose token still matches, and returns those runs, each with whether it was extended.
--
-- Locked rows are skipped, so that one open transaction cannot let the batch's other leases expire. They are returned
-- as not extended if the committed token matches, and the worker retries them. claimed_at never moves back.
-- The place of a cancelled run is renewed too.

WITH held AS MATERIALIZED (
    SELECT lease.run_id, lease.claim_token
    FROM unnest(%(run_id)s::uuid[], %(claim_token)s::uuid[]) AS lease (run_id, claim_token)
),
renewable AS MATERIALIZED (
    SELECT run.id
    FROM held
    JOIN tenantfair_run AS run
        ON run.run_id = held.run_id
        AND run.claim_token = held.claim_token
    FOR NO KEY UPDATE OF run SKIP LOCKED
),
renewed AS (
    UPDATE tenantfair_run AS run
    SET claimed_at = greatest(run.claimed_at, clock_timestamp())
    FROM renewable
    WHERE run.id = renewable.id
),
kept AS MATERIALIZED (
    SELECT run.id, run.run_id, run.claim_token
    FROM held
    JOIN tenantfair_run AS run
        ON run.run_id = held.run_id
        AND run.claim_token = held.claim_token
)
SELECT run_id, EXISTS (SELECT FROM renewable WHERE renewable.id = kept.id) AS extended
FROM kept
UNION ALL
-- This returns no row.
SELECT NULL, NULL
FROM (SELECT array_agg(claim_token) AS tokens FROM held WHERE claim_token NOT IN (SELECT claim_token FROM kept)) AS lost
WHERE CASE WHEN tokens IS NOT NULL THEN tenantfair_keep_keys(tokens, true) IS NULL END
