-- The marks of the tenant of `run`, as text. Few tenants have any.
(
    SELECT part.isolation::text FROM tenantfair_partition AS part
    WHERE part.scope_key = (run).scope_key AND part.isolation IS NOT NULL
)
