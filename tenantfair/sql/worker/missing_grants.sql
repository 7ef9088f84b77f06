-- The GRANT statements that this role lacks on the tables that only claims use.

SELECT format('GRANT %s ON %s TO %I;', string_agg(wanted.privilege, ', '), needed.name, current_user)
FROM (
    VALUES
        ('tenantfair_nudge', ARRAY['SELECT', 'INSERT', 'DELETE']),
        ('tenantfair_alarm', ARRAY['SELECT', 'INSERT', 'DELETE']),
        ('tenantfair_cursor', ARRAY['SELECT', 'INSERT', 'UPDATE'])
) AS needed (name, privileges)
CROSS JOIN unnest(needed.privileges) AS wanted (privilege)
WHERE NOT has_table_privilege(needed.name, wanted.privilege)
GROUP BY needed.name
ORDER BY needed.name
