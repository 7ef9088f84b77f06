-- The database's clock, and the length of the domain's leases. The time is a number, which no setting of Django's converts.
SELECT extract(epoch FROM statement_timestamp())::float8, (SELECT lease_seconds FROM tenantfair_policy WHERE id = 1)
