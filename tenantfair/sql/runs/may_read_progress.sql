-- Whether this role may read progress. A run's page needs no such right, and leaves it out otherwise.
SELECT has_table_privilege('tenantfair_progress', 'SELECT')
