-- Postpones a locked row that could not be fired. Its tick stays open.
UPDATE tenantfair_periodictask
SET check_at = %(check_at)s, last_error = %(error)s
WHERE id = %(id)s
