-- Counts the members of batches, and inserts what follows the last one (decision 0050).
--
-- Only tenantfair_fold() calls it, as the owner and while it holds the counts of the batches' tenants. So the commits of
-- one batch come one at a time, and exactly one of them sees its unfinished members reach zero.
-- The rule of tenantfair_fold holds here too: arguments match the built-in exactly, or the call names its schema.

-- Applies a transaction's notes about batches, with one update for each batch. Returns whether it inserted runs.
CREATE OR REPLACE FUNCTION tenantfair_fold_batches(p_notes tenantfair_pending[])
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_fold_batches$
DECLARE
    v_sum          record;
    v_is_due       boolean;
    v_has_inserted boolean := false;
BEGIN
    FOR v_sum IN
        SELECT
            batch_id,
            scope_key,
            sum(delta)::bigint AS unfinished,
            coalesce(sum(completed)::bigint, 0) AS completed,
            coalesce(sum(failed)::bigint, 0) AS failed,
            coalesce(sum(cancelled)::bigint, 0) AS cancelled,
            -- A retry opens a batch that has ended. A new member does not.
            bool_or(delta > 0::bigint AND completed + failed + cancelled < 0::bigint) AS reopens,
            bool_or(cancels) AS cancels,
            min(adds_to) AS adds_to
        FROM pg_catalog.unnest(p_notes)
        GROUP BY batch_id, scope_key
        ORDER BY batch_id
    LOOP
        IF v_sum.adds_to IS NOT NULL THEN
            PERFORM FROM tenantfair_batch
            WHERE batch_id = v_sum.batch_id
                AND (stage = v_sum.adds_to AND (finished_at IS NULL OR v_sum.reopens) AND cancelled_at IS NULL) IS TRUE
                AND (moving_to IS NULL OR moving_from IS NOT NULL)
            FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE EXCEPTION 'batch % has gone on since this transaction added members to it', v_sum.batch_id
                    USING ERRCODE = 'serialization_failure';
            END IF;
        END IF;

        UPDATE tenantfair_batch
        SET
            unfinished = unfinished + v_sum.unfinished,
            completed = completed + v_sum.completed,
            failed = failed + v_sum.failed,
            cancelled = cancelled + v_sum.cancelled,
            cancelled_at = coalesce(
                cancelled_at, CASE WHEN v_sum.cancels AND (finished_at IS NULL OR v_sum.reopens) THEN clock_timestamp() END
            ),
            finished_at = CASE WHEN unfinished + v_sum.unfinished <= 0::bigint THEN finished_at END
        -- A run of another tenant is no member. IS TRUE keeps the lookup off the tenant's index.
        WHERE batch_id = v_sum.batch_id AND (scope_key = v_sum.scope_key) IS TRUE
        -- During a move, each database has only some of the members.
        RETURNING unfinished <= 0::bigint AND moving_to IS NULL INTO v_is_due;

        IF v_is_due THEN
            v_has_inserted := tenantfair_advance_batch(v_sum.batch_id) OR v_has_inserted;
        END IF;
    END LOOP;
    RETURN v_has_inserted;
END
$tenantfair_fold_batches$;
