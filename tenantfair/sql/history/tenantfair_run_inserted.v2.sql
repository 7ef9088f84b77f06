-- Notes, once per statement and scope, how many unfinished runs were inserted and when the first is due, and checks
-- the tenant ids. Supersedes the function of this name in tenantfair_run_unfinished.v1, which explains the notes.

CREATE OR REPLACE FUNCTION tenantfair_run_inserted()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_inserted$
DECLARE
    v_is_misnamed boolean;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A single enqueue has nothing to add up, and starting the aggregates below takes longer than noting it.
    IF NOT EXISTS (SELECT FROM new_runs OFFSET 1) THEN
        INSERT INTO tenantfair_pending (scope_key, delta, due_at)
        SELECT scope_key, 1, coalesce(wake_at, '-infinity') FROM new_runs
        WHERE finished_at IS NULL AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
        IF FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    WITH inserted AS MATERIALIZED (
        SELECT
            scope_key,
            count(*) FILTER (WHERE finished_at IS NULL) AS unfinished,
            min(coalesce(wake_at, '-infinity')) FILTER (WHERE finished_at IS NULL) AS due_at
        FROM new_runs
        GROUP BY scope_key
    ),
    noted AS (
        INSERT INTO tenantfair_pending (scope_key, delta, due_at)
        SELECT * FROM inserted WHERE unfinished > 0::bigint AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''))
    )
    SELECT true INTO v_is_misnamed FROM inserted WHERE NOT tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
    IF v_is_misnamed THEN
        RAISE EXCEPTION 'a tenant id is in form NFC, has 1..255 bytes, no control characters, no white space at its ends'
            USING
                ERRCODE = 'check_violation',
                CONSTRAINT = 'tenantfair_run_tenant',
                TABLE = 'tenantfair_run',
                COLUMN = 'tenant_id';
    END IF;
    RETURN NULL;
END
$tenantfair_run_inserted$;
