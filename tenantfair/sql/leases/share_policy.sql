-- Keeps the policy as it is until the transaction ends. Reapers do not wait for each other.
SELECT FROM tenantfair_policy WHERE id = 1 FOR SHARE
