-- The scopes that have no partition, and this domain's table. None above READ COMMITTED, where a row from another
-- connection would mean 40001.
SELECT array_agg(scope), 'tenantfair_partition'::regclass::oid
FROM unnest(%(scope_keys)s::text[]) AS scope
WHERE current_setting('transaction_isolation') = 'read committed'
    AND NOT EXISTS (SELECT FROM tenantfair_partition WHERE scope_key = scope)
