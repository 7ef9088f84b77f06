-- Returns the time `p_delay` after the statement's. It is added in UTC: where the session's zone changes its clocks, a
-- day is not always 24 hours.
--
-- A function, because an enqueue is parsed each time, and parsing this expression takes a twentieth of its time.
CREATE OR REPLACE FUNCTION tenantfair_after(p_delay interval)
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
    STRICT
AS $tenantfair_after$
BEGIN
    RETURN (statement_timestamp() AT TIME ZONE 'UTC' + p_delay) AT TIME ZONE 'UTC';
END
$tenantfair_after$;
