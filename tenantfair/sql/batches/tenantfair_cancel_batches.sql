-- A transaction changes a batch by a note, which locks nothing until the fold. So a transaction that stays open keeps no
-- outcome waiting for a batch's row.
--
-- The functions for these notes run as the owner. Any role can call them, so those that write check their caller's
-- rights on the runs.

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
