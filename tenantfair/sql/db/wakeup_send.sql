-- Notifies the channel of wakeup_channel. Nothing is stored, so the commit need not wait for the disk.
-- It gives up on the server's one lock for notifications, which a commit holds while it waits for a standby.
SELECT
    set_config('lock_timeout', '250ms', true),
    set_config('synchronous_commit', 'off', true),
    pg_notify('tenantfair_' || to_regclass('tenantfair_run')::oid::text, '')
WHERE to_regclass('tenantfair_run') IS NOT NULL
