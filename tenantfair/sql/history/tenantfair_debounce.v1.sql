-- Lets a new debounced run take its key at the commit. In a file of its own, as tenantfair_pending_fold is.

CREATE CONSTRAINT TRIGGER tenantfair_debounce
    AFTER INSERT OR UPDATE ON tenantfair_absorbed
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW
    WHEN (NEW.keyless_run IS NOT NULL)
    EXECUTE FUNCTION tenantfair_debounce();
