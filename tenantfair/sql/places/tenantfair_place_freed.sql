-- Wakes the tenant of a place that is deleted. A claim may have deleted it, so this locks no count.
CREATE OR REPLACE FUNCTION tenantfair_place_freed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_place_freed$
BEGIN
    IF TG_RELID <> 'tenantfair_handover'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_handover alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    PERFORM tenantfair_nudge_turn(turn.ring_position, OLD.scope_key, '[""]'::jsonb) FROM tenantfair_turn_of(OLD.scope_key) AS turn;
    PERFORM tenantfair_enlist(OLD.scope_key);
    RETURN NULL;
END
$tenantfair_place_freed$;

CREATE OR REPLACE TRIGGER tenantfair_place_freed
    AFTER DELETE ON tenantfair_handover
    FOR EACH ROW
    WHEN (OLD.queue_name IS NOT NULL)
    EXECUTE FUNCTION tenantfair_place_freed();
