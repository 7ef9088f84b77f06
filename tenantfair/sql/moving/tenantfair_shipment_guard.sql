-- Refuses to move runs without their batch, their serial key or their end. Only releases before 0.6.0 would try that.
-- 0.10.0 does not start without it, so the next release can drop it.
CREATE OR REPLACE FUNCTION tenantfair_shipment_guard()
    RETURNS trigger
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_shipment_guard$
BEGIN
    IF NEW.move_state ? 'batches' AND NEW.moved_to IS DISTINCT FROM OLD.moved_to THEN
        RAISE EXCEPTION 'a batch of the tenant is being handed over; reverse the move with a later version'
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.move_state #> '{batch,runs}' IS DISTINCT FROM OLD.move_state #> '{batch,runs}' THEN
        IF (
            SELECT bool_or(batch_id IS NOT NULL OR serial_key IS NOT NULL AND NOT NEW.move_state -> 'batch' ? 'has_keys')
            FROM tenantfair_run
            WHERE id = ANY (ARRAY (SELECT jsonb_array_elements_text(NEW.move_state #> '{batch,runs}')::bigint))
        ) THEN
            RAISE EXCEPTION 'this version cannot move the runs of a batch or of a serial key; they wait for a later one'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
    END IF;
    IF NEW.move_state -> 'batch' IS DISTINCT FROM OLD.move_state -> 'batch' AND NOT NEW.move_state -> 'batch' ? 'has_on_end' THEN
        PERFORM FROM tenantfair_run
        WHERE num_nonnulls(on_end, followed_end) > 0 AND id = ANY (ARRAY (
            SELECT jsonb_array_elements_text(coalesce(NEW.move_state #> '{batch,runs}', NEW.move_state #> '{batch,members}'))::bigint
        ));
        IF FOUND THEN
            RAISE EXCEPTION 'this version cannot move runs with on_end; they wait for a later one'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
    END IF;
    RETURN NEW;
END
$tenantfair_shipment_guard$;

CREATE OR REPLACE TRIGGER tenantfair_shipment_guard
    BEFORE UPDATE OF move_state, moved_to ON tenantfair_partition
    FOR EACH ROW
    WHEN (NEW.move_state ?| ARRAY['batch', 'batches'])
    EXECUTE FUNCTION tenantfair_shipment_guard();
