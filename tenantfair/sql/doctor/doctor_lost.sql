-- The parked scopes that have work which could start.
SELECT unnest(lost) FROM tenantfair_find_lost(statement_timestamp(), 0, 2147483647)
