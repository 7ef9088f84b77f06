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
    UNION
    -- The FIFO engine finds and locks the rows that it deletes. For that, rights on single columns are enough.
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
        AND NOT CASE privilege
            WHEN 'SELECT' THEN has_column_privilege(name, 'ctid', privilege)
            WHEN 'UPDATE' THEN has_any_column_privilege(name, privilege)
            ELSE has_table_privilege(name, privilege)
        END
)
SELECT format('GRANT %%s ON %%s TO %%I;', string_agg(privilege, ', ' ORDER BY privilege), name, current_user)
FROM missing
GROUP BY name
ORDER BY name
