-- Nothing calls this function. 0.10.0 does not start without it, so the next release can drop it.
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
