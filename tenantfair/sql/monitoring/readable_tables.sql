-- Those of the optional tables that the role may read. Asking first keeps refusals out of the server's log.
SELECT name
FROM unnest(ARRAY[
    'tenantfair_activitybucket', 'tenantfair_auditentry', 'tenantfair_failurebucket', 'tenantfair_periodictask',
    'tenantfair_periodictick', 'tenantfair_batch', 'tenantfair_progress', 'tenantfair_survey'
]) AS name
WHERE has_table_privilege(name, 'SELECT')
