SELECT has_table_privilege(%s::text, 'SELECT') AND has_table_privilege('tenantfair_run', 'SELECT')
