-- Notes how a statement changes the number of unfinished runs per scope. Nothing is locked here: the note
-- waits in tenantfair_pending until the transaction's fold (tenantfair_fold), which the first note opens.
--
-- INSERT and DELETE are noted once per statement and scope. UPDATE is noted per row, behind a WHEN that is true
-- only when a run finishes, is revived or changes hands, so claims and heartbeats pass without a note. Rows that
-- follow one of the same scope are added up and noted together: a note for each would be half the cost of a mass
-- finish.
-- Runs as the owner, so that a role that may only enqueue needs no rights on the counts; and for no other table, since
-- anybody can create a trigger on a table of their own. What has parameters of any type is called by its schema, as in
-- tenantfair_fold.

-- Notes, once per statement, scope, batch, serial key and queue, how many unfinished runs were inserted and when the
-- first is due, and checks the tenant ids.
CREATE OR REPLACE FUNCTION tenantfair_run_inserted()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_inserted$
DECLARE
    v_is_misnamed boolean;
    v_has_keys    boolean;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A single enqueue has nothing to add up, and starting the aggregates below takes longer than noting it.
    IF NOT EXISTS (SELECT FROM new_runs OFFSET 1) THEN
        INSERT INTO tenantfair_pending (scope_key, delta, due_at, queue_name)
        SELECT scope_key, 1, coalesce(wake_at, '-infinity'), queue_name FROM new_runs
        WHERE finished_at IS NULL AND batch_stage IS NULL AND serial_key IS NULL
            AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
        IF FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    WITH inserted AS MATERIALIZED (
        SELECT
            scope_key,
            count(*) FILTER (WHERE finished_at IS NULL) AS unfinished,
            min(coalesce(wake_at, CASE WHEN serial_key IS NULL THEN '-infinity' ELSE 'infinity' END::timestamptz))
                FILTER (WHERE finished_at IS NULL) AS due_at,
            CASE WHEN batch_stage IS NOT NULL THEN batch_id END AS member_of,
            serial_key,
            queue_name
        FROM new_runs
        GROUP BY scope_key, member_of, serial_key, queue_name
    ),
    noted AS (
        INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, serial_key, queue_name)
        SELECT * FROM inserted WHERE unfinished > 0::bigint AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''))
    )
    SELECT bool_or(NOT tenantfair_tenant_is_well_formed(nullif(scope_key, ''))), bool_or(serial_key IS NOT NULL)
    INTO v_is_misnamed, v_has_keys FROM inserted;
    IF v_is_misnamed THEN
        RAISE EXCEPTION 'a tenant id is in form NFC, has 1..255 bytes, no control characters, no white space at its ends'
            USING
                ERRCODE = 'check_violation',
                CONSTRAINT = 'tenantfair_run_tenant',
                TABLE = 'tenantfair_run',
                COLUMN = 'tenant_id';
    END IF;
    IF v_has_keys THEN
        PERFORM tenantfair_keep_order(scope_key, serial_key, min(enqueued_at), pg_catalog.array_agg(id))
        FROM new_runs
        WHERE serial_key IS NOT NULL
        GROUP BY scope_key, serial_key
        -- The runs that a move brings were enqueued before this transaction, and keep their times.
        HAVING min(enqueued_at) >= least(transaction_timestamp(), statement_timestamp())
            AND max(enqueued_at) <= clock_timestamp();
    END IF;
    RETURN NULL;
END
$tenantfair_run_inserted$;

CREATE OR REPLACE TRIGGER tenantfair_run_inserted
    AFTER INSERT ON tenantfair_run
    REFERENCING NEW TABLE AS new_runs
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_run_inserted();
