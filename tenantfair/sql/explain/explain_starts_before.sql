-- The most starts of other tenants before the next start of this one.
SELECT tenantfair_starts_before(
    %(scope_key)s::text, coalesce(%(now)s::timestamptz, clock_timestamp()),
    tenantfair_turn_set(%(queue)s::text, %(queues)s::text[], (SELECT policy FROM tenantfair_policy AS policy WHERE id = 1)),
    %(limit)s::integer
) AS starts
