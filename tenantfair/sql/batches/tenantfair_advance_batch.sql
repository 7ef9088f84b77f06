-- Starts the next stage of a locked batch that has no unfinished member, or ends it. Returns whether it inserted runs.
-- It runs as the owner, under the rules of tenantfair_fold_batches.
CREATE OR REPLACE FUNCTION tenantfair_advance_batch(p_batch_id uuid)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_advance_batch$
DECLARE
    v_batch      tenantfair_batch;
    v_has_failed boolean;
    v_members    integer := 0;
    v_reports    integer := 0;
BEGIN
    SELECT * INTO v_batch FROM tenantfair_batch WHERE batch_id = p_batch_id;
    v_batch.stage_error := NULL;
    IF v_batch.cancelled_at IS NULL THEN
        v_has_failed := NOT v_batch.allow_failures AND v_batch.failed + v_batch.cancelled > 0::bigint;
        IF (CASE
            WHEN v_has_failed THEN v_batch.reported_at IS NULL AND v_batch.on_failure IS NOT NULL
            ELSE v_batch.stage < jsonb_array_length(v_batch.stages)
        END) AND EXISTS (
            SELECT FROM tenantfair_place WHERE scope_key = v_batch.scope_key AND batch_id = p_batch_id AND not_before > clock_timestamp()
        ) THEN
            -- What follows waits for the task of a cancelled member. Each maintenance pass looks again.
            INSERT INTO tenantfair_handover (scope_key, serial_key, batch_id) VALUES (v_batch.scope_key, '', p_batch_id);
            RETURN false;
        END IF;
        WHILE NOT v_has_failed AND v_members = 0 AND v_batch.stage < jsonb_array_length(v_batch.stages) LOOP
            SELECT inserted, refusal, refusal IS NOT NULL INTO v_members, v_batch.stage_error, v_has_failed
            FROM tenantfair_insert_stage(v_batch, v_batch.stage + 1, v_batch.stages -> v_batch.stage);
            v_batch.stage := v_batch.stage + (NOT v_has_failed)::integer;
        END LOOP;
        IF v_has_failed AND v_batch.reported_at IS NULL AND v_batch.on_failure IS NOT NULL THEN
            SELECT inserted, coalesce(v_batch.stage_error, refusal) INTO v_reports, v_batch.stage_error
            FROM tenantfair_insert_stage(v_batch, NULL::integer, v_batch.on_failure);
        END IF;
    END IF;

    -- The counts are left alone: under an immediate constraint, another fold has counted the new members already.
    UPDATE tenantfair_batch
    SET
        stage = v_batch.stage,
        stage_error = v_batch.stage_error,
        reported_at = CASE WHEN v_reports > 0 THEN clock_timestamp() ELSE reported_at END,
        finished_at = CASE WHEN v_members = 0 THEN coalesce(finished_at, clock_timestamp()) END
    WHERE batch_id = p_batch_id;
    RETURN v_members + v_reports > 0;
END
$tenantfair_advance_batch$;
