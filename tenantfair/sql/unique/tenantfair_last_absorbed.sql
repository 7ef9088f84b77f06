-- The id of the newest absorbed enqueue.
CREATE OR REPLACE FUNCTION tenantfair_last_absorbed()
    RETURNS bigint
    LANGUAGE sql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_last_absorbed$
    SELECT max(id) FROM tenantfair_absorbed
$tenantfair_last_absorbed$;
