-- A move holds a tenant by setting `paused`, so the claim needs no rule for it. While the hold lasts, this trigger
-- keeps `paused` set and stores an operator's pause or resume in `own_pause`. A claim does not fire it.
CREATE OR REPLACE FUNCTION tenantfair_partition_held()
    RETURNS trigger
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_partition_held$
BEGIN
    NEW.own_pause := NEW.paused;
    NEW.paused := true;
    RETURN NEW;
END
$tenantfair_partition_held$;

CREATE OR REPLACE TRIGGER tenantfair_partition_held
    BEFORE UPDATE OF paused ON tenantfair_partition
    FOR EACH ROW
    WHEN (num_nonnulls(OLD.moved_to, OLD.moving_from) > 0 AND num_nonnulls(NEW.moved_to, NEW.moving_from) > 0)
    EXECUTE FUNCTION tenantfair_partition_held();
