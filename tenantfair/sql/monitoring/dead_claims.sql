-- How many dead entries a scan of the claimed runs has to read. It is 0, without a scan, if the table has fewer than
-- `least` dead rows. The first scan marks the entries that no snapshot needs, and the second one skips those.
-- Each step uses the result of the one before, which fixes their order.
WITH RECURSIVE scan (number, live, entries) AS (
    SELECT 0, 0::bigint, 0::bigint WHERE pg_stat_get_dead_tuples('tenantfair_run'::regclass) >= %(least)s
    UNION ALL
    SELECT scan.number + 1, found.live, pg_stat_get_xact_tuples_returned('tenantfair_run_claimed'::regclass)
    FROM scan
    CROSS JOIN LATERAL (
        SELECT count(*) AS live
        FROM (SELECT FROM tenantfair_run WHERE claim_token IS NOT NULL AND scan.number < 2 ORDER BY scope_key, claimed_at) AS run
    ) AS found
    WHERE scan.number < 2
)
SELECT coalesce(sum(CASE number WHEN 1 THEN -entries WHEN 2 THEN entries - live END), 0)::bigint FROM scan
