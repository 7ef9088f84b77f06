-- Empties a journal that could not be dropped.
DELETE FROM tenantfair_certify_journal
