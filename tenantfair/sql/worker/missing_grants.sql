-- The GRANT statements that this role lacks on the tables that only claims use. Only groups and FIFO need the roster.
-- The FIFO engine finds and locks the rows that it deletes. For that, rights on single columns are enough.

SELECT format('GRANT %%s ON %%s TO %%I;', string_agg(DISTINCT privilege, ', ' ORDER BY privilege), name, current_user)
FROM (
    VALUES
        ('tenantfair_nudge', ARRAY['SELECT', 'INSERT', 'DELETE'], 'always'),
        ('tenantfair_alarm', ARRAY['SELECT', 'INSERT', 'DELETE'], 'always'),
        ('tenantfair_cursor', ARRAY['SELECT', 'INSERT', 'UPDATE'], 'always'),
        ('tenantfair_place', ARRAY['SELECT'], 'always'),
        ('tenantfair_roster', ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE'], 'groups'),
        ('tenantfair_nudge', ARRAY['UPDATE'], 'fifo'),
        ('tenantfair_alarm', ARRAY['UPDATE'], 'fifo'),
        ('tenantfair_roster', ARRAY['SELECT', 'UPDATE', 'DELETE'], 'fifo')
) AS needed (name, privileges, occasion)
CROSS JOIN unnest(privileges) AS privilege
WHERE CASE
    WHEN has_table_privilege(name, privilege) THEN false
    WHEN occasion = 'always' THEN true
    WHEN occasion = 'groups' THEN EXISTS (SELECT FROM tenantfair_partition WHERE group_key IS NOT NULL)
    WHEN NOT %(is_fifo)s::boolean THEN false
    WHEN privilege = 'SELECT' THEN NOT has_column_privilege(name, 'ctid', privilege)
    WHEN privilege = 'UPDATE' THEN NOT has_any_column_privilege(name, privilege)
    ELSE true
END
GROUP BY name
ORDER BY name
