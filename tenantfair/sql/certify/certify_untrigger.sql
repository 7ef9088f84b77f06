-- Drops a recording's triggers from one table.
DO $certify_untrigger$
DECLARE
    v_trigger record;
BEGIN
    FOR v_trigger IN
        SELECT installed.tgname AS name
        FROM pg_trigger AS installed
        WHERE installed.tgrelid = to_regclass(current_setting('tenantfair.certify_table'))
            AND starts_with(installed.tgname, 'tenantfair_certify_')
    LOOP
        EXECUTE pg_catalog.format(
            'DROP TRIGGER %I ON %I',
            v_trigger.name,
            current_setting('tenantfair.certify_table')
        );
    END LOOP;
END
$certify_untrigger$
