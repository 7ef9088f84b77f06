-- The open eras, the newest first. In every snapshot, each nudge and each alarm with a time is in one of them.
CREATE OR REPLACE FUNCTION tenantfair_eras()
    RETURNS bigint[]
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_eras$
BEGIN
    RETURN coalesce((SELECT open FROM tenantfair_era ORDER BY newest DESC LIMIT 1), '{1,0}');
END
$tenantfair_eras$;
