-- Earlier schemas have no on_end, and could not insert a run that names its columns.
DELETE FROM tenantfair_absorbed WHERE serial_key IS NOT NULL;
ALTER TABLE tenantfair_absorbed DROP COLUMN serial_key;
UPDATE tenantfair_absorbed SET run = run - 'on_end', keyless_run = NULL WHERE run ? 'on_end';
