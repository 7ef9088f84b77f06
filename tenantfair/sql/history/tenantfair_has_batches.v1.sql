-- Whether the domain has a batch or a run of one. It runs as the owner, so that pruning, removal and the doctor need no
-- right on the table of batches in a project that has none.

CREATE OR REPLACE FUNCTION tenantfair_has_batches()
    RETURNS boolean
    LANGUAGE sql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET jit = off
AS $tenantfair_has_batches$
    SELECT EXISTS (SELECT FROM tenantfair_batch) OR EXISTS (SELECT FROM tenantfair_run WHERE batch_id IS NOT NULL)
$tenantfair_has_batches$;
