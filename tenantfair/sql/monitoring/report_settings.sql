-- Precedes a worker's report in the same message. A report gives up on a lock soon, and waits for no disk or standby.
SELECT set_config('lock_timeout', '250ms', true), set_config('synchronous_commit', 'off', true);
