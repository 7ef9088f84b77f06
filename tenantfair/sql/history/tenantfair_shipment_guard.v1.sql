-- Keeps a process of 0.2.0 from moving the runs of a batch. It would copy them without their batch, which would then
-- never end. A later version lists such runs under another key than `runs`, so that 0.2.0 cannot deliver them either.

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
            SELECT bool_or(batch_id IS NOT NULL) FROM tenantfair_run
            WHERE id = ANY (ARRAY (SELECT jsonb_array_elements_text(NEW.move_state #> '{batch,runs}')::bigint))
        ) THEN
            RAISE EXCEPTION 'this version cannot move the runs of a batch; they wait for a later one'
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
