-- The GRANT statements that this role lacks to find and lock the rows that a FIFO claim deletes.
-- For that, rights on single columns are enough.

SELECT format('GRANT %s ON %s TO %I;', string_agg(privilege, ', '), name, current_user)
FROM (
    VALUES
        ('tenantfair_nudge', 'UPDATE'),
        ('tenantfair_alarm', 'UPDATE'),
        ('tenantfair_roster', 'SELECT'),
        ('tenantfair_roster', 'UPDATE'),
        ('tenantfair_roster', 'DELETE')
) AS needed (name, privilege)
WHERE NOT CASE privilege
    WHEN 'SELECT' THEN has_column_privilege(name, 'ctid', privilege)
    WHEN 'UPDATE' THEN has_any_column_privilege(name, privilege)
    ELSE has_table_privilege(name, privilege)
END
GROUP BY name
ORDER BY name
