-- The end of a tenant's pause, in `paused_until`. A claim neither reads it nor fires this trigger.

-- An end belongs to one pause. So a pause, a resume or a move's hold drops the end, unless it writes another. This also
-- holds for raw SQL too.
CREATE OR REPLACE FUNCTION tenantfair_drop_pause_end()
    RETURNS trigger
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_drop_pause_end$
BEGIN
    NEW.paused_until := NULL;
    RETURN NEW;
END
$tenantfair_drop_pause_end$;

CREATE OR REPLACE TRIGGER tenantfair_drop_pause_end
    BEFORE UPDATE OF paused, moved_to ON tenantfair_partition
    FOR EACH ROW
    WHEN (
        NEW.paused_until = OLD.paused_until
        -- The end of a move writes `paused` too, but only to put the operator's pause back.
        AND NOT (OLD.moving_from IS NOT NULL AND num_nonnulls(NEW.moving_from, NEW.moved_to) = 0)
    )
    EXECUTE FUNCTION tenantfair_drop_pause_end();
