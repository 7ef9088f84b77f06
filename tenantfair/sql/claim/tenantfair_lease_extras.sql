-- The columns of a claimed run that tenantfair_claim does not return. A subquery would not do: the claim can lease a
-- run that was enqueued after the calling statement took its snapshot. A volatile function takes a new one.
CREATE OR REPLACE FUNCTION tenantfair_lease_extras(p_run_id uuid, OUT priority smallint, OUT trace_context text)
    RETURNS record
    LANGUAGE plpgsql
    STRICT
    SET enable_seqscan = off
AS $tenantfair_lease_extras$
BEGIN
    SELECT run.priority, run.trace_context INTO priority, trace_context
    FROM tenantfair_run AS run
    WHERE run.run_id = p_run_id;
END
$tenantfair_lease_extras$;
