-- Stands for periodic_next_row.sql in maintenance_look.sql, where the periodic tasks are not to be read.
SELECT NULL AS clock, NULL AS check_at
