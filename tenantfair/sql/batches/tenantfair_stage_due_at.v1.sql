-- Returns the due time that puts a batch's next stage before the tenant's runs that have queued up since the batch was
-- enqueued, but behind those of older batches.
--
-- The batch's own time would give that order too, but monitoring would take the duration of the earlier stages for a
-- wait. This time is that of a run that is really waiting, or p_now if there is none.
CREATE OR REPLACE FUNCTION tenantfair_stage_due_at(p_batch tenantfair_batch, p_now timestamptz)
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_stage_due_at$
DECLARE
    v_behind timestamptz;
    v_run    record;
BEGIN
    FOR v_run IN
        SELECT wake_at, batch_id FROM tenantfair_run
        WHERE scope_key = p_batch.scope_key AND tenant_admitted_at IS NULL
            AND wake_at >= p_batch.enqueued_at AND wake_at <= p_now
        ORDER BY wake_at, id
        -- The runs of a stage share their due time, so the last one read stands for the rest of its stage.
        LIMIT 100
    LOOP
        IF (SELECT enqueued_at <= p_batch.enqueued_at FROM tenantfair_batch WHERE batch_id = v_run.batch_id) IS NOT TRUE THEN
            RETURN greatest(v_run.wake_at - interval '1 microsecond', v_behind);
        END IF;
        v_behind := v_run.wake_at;
    END LOOP;
    RETURN coalesce(v_behind, p_now);
END
$tenantfair_stage_due_at$;
