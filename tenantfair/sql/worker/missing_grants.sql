-- The GRANT statements that this role lacks on the tables that only claims use. Only groups and FIFO need the roster.

WITH missing AS (
    SELECT needed.name, wanted.privilege
    FROM (
        VALUES
            ('tenantfair_nudge', ARRAY['SELECT', 'INSERT', 'DELETE']),
            ('tenantfair_alarm', ARRAY['SELECT', 'INSERT', 'DELETE']),
            ('tenantfair_cursor', ARRAY['SELECT', 'INSERT', 'UPDATE']),
            ('tenantfair_roster', ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE'])
    ) AS needed (name, privileges)
    CROSS JOIN unnest(needed.privileges) AS wanted (privilege)
    WHERE NOT has_table_privilege(needed.name, wanted.privilege)
        AND (
            needed.name <> 'tenantfair_roster'
            OR EXISTS (SELECT FROM tenantfair_partition WHERE group_key IS NOT NULL)
        )
    UNION ALL
    -- The FIFO engine locks the rows that it deletes. For a lock, UPDATE on one column is enough.
    SELECT name, privilege
    FROM (
        VALUES
            ('tenantfair_nudge', 'UPDATE'),
            ('tenantfair_alarm', 'UPDATE'),
            ('tenantfair_roster', 'SELECT'),
            ('tenantfair_roster', 'UPDATE'),
            ('tenantfair_roster', 'DELETE')
    ) AS needed (name, privilege)
    WHERE %(is_fifo)s::boolean
        AND NOT has_table_privilege(name, privilege)
        AND NOT (privilege = 'UPDATE' AND has_any_column_privilege(name, 'UPDATE'))
)
SELECT format('GRANT %%s ON %%s TO %%I;', string_agg(privilege, ', '), name, current_user)
FROM missing
GROUP BY name
ORDER BY name
