-- Returns what this transaction has done to a batch and the fold has yet to apply.
CREATE OR REPLACE FUNCTION tenantfair_own_batch_notes(
    p_batch_id uuid, OUT unfinished bigint, OUT completed bigint, OUT failed bigint, OUT cancelled bigint, OUT cancels boolean
)
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_own_batch_notes$
BEGIN
    -- A standby cannot read the unlogged table.
    IF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        SELECT sum(note.delta), sum(note.completed), sum(note.failed), sum(note.cancelled), bool_or(note.cancels)
        INTO unfinished, completed, failed, cancelled, cancels
        FROM tenantfair_pending AS note
        WHERE note.xid = pg_current_xact_id_if_assigned() AND note.batch_id = p_batch_id;
    END IF;
END
$tenantfair_own_batch_notes$;

-- Returns the batches that this transaction will cancel at its commit.
CREATE OR REPLACE FUNCTION tenantfair_own_batch_cancels()
    RETURNS SETOF uuid
    LANGUAGE sql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_own_batch_cancels$
    SELECT batch_id FROM tenantfair_pending WHERE xid = pg_current_xact_id_if_assigned() AND cancels
$tenantfair_own_batch_cancels$;
