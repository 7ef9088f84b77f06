-- The backlogs of those scopes that have a quota, and the time, which an enqueue of many runs would otherwise read by a
-- statement of its own. The time has no zone, because Django drops it when USE_TZ is off.
SELECT json_agg(backlog)::text, clock_timestamp() AT TIME ZONE 'UTC'
FROM tenantfair_backlogs(%(scope_keys)s::text[], %(default_quota)s::integer) AS backlog
