-- The GRANT statement for the tables that a worker reports to.
SELECT format(
    'GRANT SELECT, INSERT, UPDATE, DELETE ON tenantfair_workerstatus, tenantfair_activitybucket, '
    'tenantfair_failurebucket, tenantfair_progress TO %I;',
    current_user
)
