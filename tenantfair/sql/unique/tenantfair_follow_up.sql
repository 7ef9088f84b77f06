-- Calls tenantfair_follow_up_on with the next enqueues after the id p_after, for workers up to 0.5.0. Returns the last
-- id that it has passed, or null at the end, and the number of new runs.
CREATE OR REPLACE FUNCTION tenantfair_follow_up(p_after bigint, OUT passed bigint, OUT created integer)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET lock_timeout = '1ms'
AS $tenantfair_follow_up$
DECLARE
    c_ids CONSTANT bigint[] := ARRAY (SELECT id FROM tenantfair_absorbed WHERE id > p_after ORDER BY id LIMIT 200);
BEGIN
    SELECT c_ids[done.passed], done.created INTO passed, created FROM tenantfair_follow_up_on(c_ids) AS done;
END
$tenantfair_follow_up$;
