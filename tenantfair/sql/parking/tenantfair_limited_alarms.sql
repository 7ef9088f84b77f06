-- A position's alarms that say a limit holds it back. Each enqueue of a future run adds an alarm, so only 32 are read.
CREATE OR REPLACE FUNCTION tenantfair_limited_alarms(p_position bigint)
    RETURNS TABLE (is_limited boolean)
    LANGUAGE sql
    STABLE
AS $tenantfair_limited_alarms$
    SELECT * FROM (SELECT alarm.is_limited FROM tenantfair_alarm AS alarm WHERE alarm.ring_position = p_position LIMIT 32) AS alarm
    WHERE alarm.is_limited
$tenantfair_limited_alarms$;
