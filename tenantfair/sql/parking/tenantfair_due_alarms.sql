-- The oldest p_limit due alarms of each kind: timers, expired claims and rechecks.
CREATE OR REPLACE FUNCTION tenantfair_due_alarms(p_now timestamptz, p_expired_before timestamptz, p_limit integer)
    RETURNS SETOF tenantfair_alarm
    LANGUAGE sql
    STABLE
AS $tenantfair_due_alarms$
    WITH open (era) AS (SELECT unnest(tenantfair_eras()))
    (
        SELECT alarm.* FROM open CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_alarm WHERE era = open.era AND due_at > 'epoch' AND due_at <= p_now ORDER BY due_at LIMIT p_limit
        ) AS alarm
        ORDER BY due_at LIMIT p_limit
    )
    UNION ALL
    (
        SELECT alarm.* FROM open CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_alarm WHERE era = open.era AND claimed_at < p_expired_before ORDER BY claimed_at LIMIT p_limit
        ) AS alarm
        ORDER BY claimed_at LIMIT p_limit
    )
    UNION ALL
    (
        SELECT alarm.* FROM open CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_alarm WHERE era = open.era AND recheck_since IS NOT NULL ORDER BY recheck_since LIMIT p_limit
        ) AS alarm
        ORDER BY recheck_since LIMIT p_limit
    )
$tenantfair_due_alarms$;
