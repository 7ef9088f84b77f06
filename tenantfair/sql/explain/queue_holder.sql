-- The tenant that holds most of a queue's full shared cap, and its commonest task. No row if a run is younger than `age`.
WITH live AS (
    SELECT scope_key, task_path, coalesce(last_attempted_at, claimed_at) AS since
    FROM tenantfair_run
    WHERE claim_token IS NOT NULL AND queue_name = %(queue)s
        AND claimed_at >= (SELECT tenantfair_cutoff(lease_recovery, tenantfair_expired_before()) FROM tenantfair_policy WHERE id = 1)
    ORDER BY scope_key, claimed_at
)
SELECT scope_key, mode() WITHIN GROUP (ORDER BY task_path)
FROM live
GROUP BY scope_key
HAVING 2 * count(*) > (
    SELECT count(*) FROM live
    HAVING count(*) >= (tenantfair_queue_limits() -> %(queue)s::text -> 'cap')::integer
        AND max(since) <= statement_timestamp() - %(age)s::interval
)
