-- The most starts of other tenants before the next start of this one.
SELECT tenantfair_starts_before(
    %(scope_key)s::text, coalesce(%(now)s::timestamptz, clock_timestamp()),
    tenantfair_queue_set(%(queue)s::text, %(queues)s::text[], tenantfair_queue_limits()), %(limit)s::integer
) AS starts
