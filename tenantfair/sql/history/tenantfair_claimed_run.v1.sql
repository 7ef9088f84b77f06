-- The row of a run that the calling statement has claimed, with every column that the table has or will have.
--
-- A join would not do: it sees the row as it was before the claim, or not at all if the run was enqueued after the
-- statement took its snapshot. A volatile function takes a new snapshot.
CREATE OR REPLACE FUNCTION tenantfair_claimed_run(p_run_id uuid)
    RETURNS tenantfair_run
    LANGUAGE plpgsql
    STRICT
    SET enable_seqscan = off
AS $tenantfair_claimed_run$
BEGIN
    RETURN (SELECT run FROM tenantfair_run AS run WHERE run.run_id = p_run_id);
END
$tenantfair_claimed_run$;
