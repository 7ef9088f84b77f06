-- The GRANT statements that the role lacks, by the feature that needs them.
SELECT feature, format('GRANT %s ON %s TO %I;', string_agg(privilege, ', '), relation, current_user)
FROM (
    VALUES
        ('PERIODIC', 'tenantfair_periodictick', ARRAY['SELECT', 'INSERT', 'UPDATE']),
        ('PeriodicTask', 'tenantfair_periodictask', ARRAY['SELECT', 'UPDATE']),
        ('RETENTION', 'tenantfair_run', ARRAY['DELETE']),
        ('survey', 'tenantfair_survey', ARRAY['SELECT', 'INSERT', 'UPDATE'])
) AS needed (feature, relation, privileges)
CROSS JOIN unnest(privileges) AS privilege
WHERE NOT has_table_privilege(relation, privilege)
GROUP BY feature, relation
