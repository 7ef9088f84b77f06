DROP TRIGGER IF EXISTS tenantfair_debounce ON tenantfair_absorbed
