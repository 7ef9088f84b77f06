-- Where a lap that begins now ends.
CREATE OR REPLACE FUNCTION tenantfair_lap_end()
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_lap_end$
BEGIN
    RETURN coalesce((SELECT ring_position FROM tenantfair_schedule ORDER BY ring_position DESC LIMIT 1), 0) + tenantfair_lap_margin();
END
$tenantfair_lap_end$;
