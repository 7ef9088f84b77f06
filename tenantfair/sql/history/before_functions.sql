-- Notes whether this database's triggers have kept the nudges and the roster so far.
SELECT set_config('tenantfair.had_roster', (to_regproc('tenantfair_enlist') IS NOT NULL)::text, true);

-- Counts the runs that were stored without any trigger, as after `migrate` to an earlier name on a new database.
DO $$
BEGIN
    IF to_regproc('tenantfair_fold') IS NULL THEN
        INSERT INTO tenantfair_partition (scope_key)
        SELECT DISTINCT scope_key FROM tenantfair_run WHERE finished_at IS NULL
        ON CONFLICT DO NOTHING;

        INSERT INTO tenantfair_schedule (scope_key, unfinished_count)
        SELECT part.scope_key, count(run.id)
        FROM tenantfair_partition AS part
        LEFT JOIN tenantfair_run AS run ON run.scope_key = part.scope_key AND run.finished_at IS NULL
        GROUP BY part.scope_key
        ORDER BY part.scope_key;
    END IF;
END
$$;

-- The places of cancelled runs (sql/places/), for every role that may read the runs' tenants and serial keys. A function
-- with the owner's rights would cost each claim a call for each busy tenant.
CREATE OR REPLACE VIEW tenantfair_place AS
SELECT scope_key || '' AS scope_key, queue_name, run_id, not_before, serial_key, end_key, batch_id
FROM tenantfair_handover
WHERE queue_name IS NOT NULL
    AND has_column_privilege('tenantfair_run'::regclass::oid, 'scope_key'::text, 'SELECT'::text)
    AND has_column_privilege('tenantfair_run'::regclass::oid, 'serial_key'::text, 'SELECT'::text);

GRANT SELECT ON tenantfair_place TO PUBLIC;
