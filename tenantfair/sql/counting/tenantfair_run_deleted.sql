-- Notes the unfinished runs that were deleted, and whether that can have freed a slot. tenantfair_run_inserted explains
-- the notes.
CREATE OR REPLACE FUNCTION tenantfair_run_deleted()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_deleted$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A batch counts a deleted member as cancelled, unless a move has taken it to another database.
    INSERT INTO tenantfair_pending (scope_key, delta, cancelled, batch_id, due_at)
    SELECT
        scope_key, - count(*), count(*),
        CASE WHEN batch_stage IS NOT NULL AND moving_to IS NULL THEN batch_id END AS member_of,
        CASE WHEN bool_or(tenant_admitted_at IS NOT NULL OR claimed_at IS NOT NULL) THEN '-infinity' ELSE 'infinity' END::timestamptz
    FROM old_runs
    WHERE finished_at IS NULL
    GROUP BY scope_key, member_of;
    RETURN NULL;
END
$tenantfair_run_deleted$;

CREATE OR REPLACE TRIGGER tenantfair_run_deleted
    AFTER DELETE ON tenantfair_run
    REFERENCING OLD TABLE AS old_runs
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_run_deleted();
