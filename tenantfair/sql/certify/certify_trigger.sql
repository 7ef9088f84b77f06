-- Puts the triggers of a recording on one table. Each table has a transaction of its own: CREATE TRIGGER keeps
-- writers out until the commit, so it must never wait for one table while it holds another. The arguments are
-- settings, because DDL takes no parameters.
DO $certify_trigger$
DECLARE
    v_trigger record;
BEGIN
    FOR v_trigger IN
        SELECT * FROM (VALUES
            ('run', 'inserted', 'runs', 'INSERT', 'REFERENCING NEW TABLE new_rows'),
            ('run', 'updated', 'runs', 'UPDATE', 'REFERENCING OLD TABLE old_rows NEW TABLE new_rows'),
            ('run', 'deleted', 'runs', 'DELETE', 'REFERENCING OLD TABLE old_rows'),
            ('schedule', 'inserted', 'position', 'INSERT', 'REFERENCING NEW TABLE new_rows'),
            ('partition', 'inserted', 'options', 'INSERT', 'REFERENCING NEW TABLE new_rows'),
            ('partition', 'updated', 'options', 'UPDATE', 'REFERENCING NEW TABLE new_rows'),
            ('partition', 'lent', 'loan', 'UPDATE OF lent_at', ''),
            ('nudge', 'inserted', 'nudges', 'INSERT', 'REFERENCING NEW TABLE changed_rows'),
            ('nudge', 'deleted', 'nudges', 'DELETE', 'REFERENCING OLD TABLE changed_rows'),
            ('alarm', 'deleted', 'alarm', 'DELETE', 'REFERENCING OLD TABLE old_rows'),
            ('handover', 'inserted', 'places', 'INSERT', 'REFERENCING NEW TABLE changed_rows'),
            ('handover', 'deleted', 'places', 'DELETE', 'REFERENCING OLD TABLE changed_rows'),
            ('cursor', 'moved', 'claim', 'INSERT OR UPDATE', 'FOR EACH ROW'),
            ('policy', 'moved', 'claim', 'UPDATE OF scan_ring_position', 'FOR EACH ROW'),
            (
                'policy', 'updated', 'policy',
                'UPDATE OF max_active, scan_budget, share, rate_micros, burst, queue_caps, paused, paused_queues, queue_limits'
                    ', queue_rates',
                'FOR EACH ROW'
            )
        ) AS wanted (relation, name, kind, event, clause)
        WHERE 'tenantfair_' || wanted.relation = current_setting('tenantfair.certify_table')
    LOOP
        EXECUTE pg_catalog.format(
            'CREATE TRIGGER tenantfair_certify_%s AFTER %s ON tenantfair_%s %s'
            ' WHEN (clock_timestamp() < %L::timestamptz) EXECUTE FUNCTION tenantfair_certify_note(%L, %L)',
            v_trigger.name, v_trigger.event, v_trigger.relation, v_trigger.clause,
            current_setting('tenantfair.certify_until'), v_trigger.kind, current_setting('tenantfair.certify_most')
        );
    END LOOP;
END
$certify_trigger$
