-- One row for each named cursor that is open in this session.

SELECT 1 FROM pg_cursors WHERE name <> ''
