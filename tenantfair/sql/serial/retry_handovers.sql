SELECT tenantfair_retry_handovers(%(scope_key)s::text, %(keys)s::text[], coalesce(%(now)s::timestamptz, clock_timestamp()))
