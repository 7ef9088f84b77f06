-- The time before which a claim may be taken over, given the time before which it has expired. With manual recovery
-- there is none: every lease then counts as live until it is reaped. A parked tenant's alarm keeps the time of its
-- oldest such lease, so the alarm is due as soon as recovery is automatic again.
CREATE OR REPLACE FUNCTION tenantfair_cutoff(p_recovery text, p_expired_before timestamptz)
    RETURNS timestamptz
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_cutoff$
    SELECT CASE WHEN p_recovery = 'manual' THEN '-infinity' ELSE p_expired_before END
$tenantfair_cutoff$;
