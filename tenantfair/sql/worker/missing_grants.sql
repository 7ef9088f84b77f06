-- The GRANT statements that this role lacks on the tables that only claims use. Only groups need the roster.

SELECT format('GRANT %s ON %s TO %I;', string_agg(wanted.privilege, ', '), needed.name, current_user)
FROM (
    VALUES
        ('tenantfair_nudge', ARRAY['SELECT', 'INSERT', 'DELETE']),
        ('tenantfair_alarm', ARRAY['SELECT', 'INSERT', 'DELETE']),
        ('tenantfair_cursor', ARRAY['SELECT', 'INSERT', 'UPDATE']),
        ('tenantfair_roster', ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE'])
) AS needed (name, privileges)
CROSS JOIN unnest(needed.privileges) AS wanted (privilege)
WHERE NOT has_table_privilege(needed.name, wanted.privilege)
    AND (needed.name <> 'tenantfair_roster' OR EXISTS (SELECT FROM tenantfair_partition WHERE group_key IS NOT NULL))
GROUP BY needed.name
ORDER BY needed.name
