-- The deadline of an installed recording (null if it is lost), and whether it still records. No row if there is none.
SELECT
    recording.until,
    coalesce(recording.until > clock_timestamp(), false) AS records
FROM (
    SELECT obj_description(to_regclass('tenantfair_certify_journal'), 'pg_class')::timestamptz AS until
) AS recording
WHERE to_regclass('tenantfair_certify_journal') IS NOT NULL
    OR EXISTS (
        SELECT
        FROM pg_trigger AS installed
        WHERE installed.tgrelid IN (
            to_regclass('tenantfair_run'),
            to_regclass('tenantfair_schedule'),
            to_regclass('tenantfair_partition'),
            to_regclass('tenantfair_policy'),
            to_regclass('tenantfair_nudge'),
            to_regclass('tenantfair_alarm'),
            to_regclass('tenantfair_cursor'),
            to_regclass('tenantfair_handover')
        )
            AND starts_with(installed.tgname, 'tenantfair_certify_')
    )
