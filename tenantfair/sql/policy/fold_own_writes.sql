-- Updates the tenants' counts for the runs that this transaction has written, if it has written anything.
SELECT tenantfair_fold()
WHERE pg_current_xact_id_if_assigned() IS NOT NULL
