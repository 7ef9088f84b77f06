-- Notifies the channel of wakeup_channel. Nothing is stored, so the commit need not wait for the disk.
SELECT
    set_config('synchronous_commit', 'off', true),
    pg_notify('tenantfair_' || to_regclass('tenantfair_run')::oid::text, '')
WHERE to_regclass('tenantfair_run') IS NOT NULL
