-- Writes and reads a transaction's notes about batches. A note locks nothing until the fold, so a transaction that
-- stays open keeps no outcome waiting for a batch's row.
--
-- These functions run as the owner. Any role can call them, so those that write check their caller's rights on the runs.

-- Cancels open batches at the commit, all of the tenant's if p_batch_ids is null, and returns their ids. A batch that
-- this transaction has retried is open.
CREATE OR REPLACE FUNCTION tenantfair_cancel_batches(p_scope_key text, p_batch_ids uuid[])
    RETURNS SETOF uuid
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_cancel_batches$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN QUERY
    WITH retried AS (
        SELECT batch_id FROM tenantfair_pending
        WHERE xid = pg_current_xact_id() AND delta > 0::bigint AND failed < 0::bigint
    ),
    named AS (
        SELECT pg_catalog.unnest(p_batch_ids) AS batch_id
        UNION
        SELECT batch_id FROM tenantfair_batch WHERE p_batch_ids IS NULL AND scope_key = p_scope_key AND finished_at IS NULL
        UNION
        SELECT batch_id FROM retried WHERE p_batch_ids IS NULL
    )
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, cancels)
    SELECT scope_key, 0, 'infinity', batch_id, true
    FROM tenantfair_batch
    WHERE batch_id = ANY (ARRAY (TABLE named))
        -- IS TRUE keeps the lookup on the primary key.
        AND (
            (p_batch_ids IS NOT NULL OR scope_key = p_scope_key)
            AND cancelled_at IS NULL
            AND (finished_at IS NULL OR batch_id IN (TABLE retried))
        ) IS TRUE
    RETURNING batch_id;
END
$tenantfair_cancel_batches$;

-- Lets the fold decide about a batch although no member has changed. With p_adds_to, the commit fails with 40001 unless
-- the batch is then still open at that stage.
CREATE OR REPLACE FUNCTION tenantfair_review_batch(p_batch_id uuid, p_adds_to integer)
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_review_batch$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT, UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, adds_to)
    SELECT scope_key, 0, 'infinity', batch_id, p_adds_to FROM tenantfair_batch WHERE batch_id = p_batch_id;
    IF NOT FOUND AND p_adds_to IS NOT NULL THEN
        RAISE EXCEPTION 'batch % is gone', p_batch_id USING ERRCODE = 'serialization_failure';
    END IF;
END
$tenantfair_review_batch$;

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
