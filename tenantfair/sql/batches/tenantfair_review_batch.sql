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
