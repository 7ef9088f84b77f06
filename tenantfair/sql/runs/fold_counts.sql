-- Applies this transaction's changes to the tenants' counts now, instead of at its commit.
SELECT tenantfair_fold()
