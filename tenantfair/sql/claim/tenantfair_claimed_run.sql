-- The row of a run that the calling statement has claimed, with every column that the table has or will have.
--
-- A join would not do: it sees the row as it was before the claim, or not at all if the run was enqueued after the
-- statement took its snapshot. A volatile function takes a new snapshot.
--
-- Returning a row reads all its values, and the claim still has its lock. So large payloads are left out, and a null in
-- `worker_ids` says so. Their stored size costs no read, but may be a hundredth of their size.
CREATE OR REPLACE FUNCTION tenantfair_claimed_run(p_run_id uuid)
    RETURNS tenantfair_run
    LANGUAGE plpgsql
    STRICT
    SET enable_seqscan = off
AS $tenantfair_claimed_run$
DECLARE
    v_run tenantfair_run;
BEGIN
    SELECT * INTO v_run FROM tenantfair_run WHERE run_id = p_run_id;
    IF greatest(
        pg_column_size(v_run.args), pg_column_size(v_run.kwargs), pg_column_size(v_run.state),
        pg_column_size(v_run.pending_signals), pg_column_size(v_run.errors), pg_column_size(v_run.followed_end),
        pg_column_size(v_run.result), pg_column_size(v_run.on_end), pg_column_size(v_run.metadata)
    ) > 2048 THEN
        SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
        INTO v_run.args, v_run.kwargs, v_run.state, v_run.errors, v_run.followed_end, v_run.result, v_run.on_end,
            v_run.metadata, v_run.worker_ids;
        -- The claim asks only whether any signal is pending.
        IF pg_column_size(v_run.pending_signals) > 32 THEN
            v_run.pending_signals := '[null]';
        END IF;
    END IF;
    RETURN v_run;
END
$tenantfair_claimed_run$;
