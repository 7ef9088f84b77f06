-- When the first timer after p_now is due.
CREATE OR REPLACE FUNCTION tenantfair_next_alarm(p_now timestamptz)
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_alarm$
BEGIN
    RETURN (
        SELECT min((SELECT due_at FROM tenantfair_alarm WHERE era = open.era AND due_at > p_now ORDER BY due_at LIMIT 1))
        FROM unnest(tenantfair_eras()) AS open (era)
    );
END
$tenantfair_next_alarm$;
