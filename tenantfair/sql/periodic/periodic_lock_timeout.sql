-- Precedes a statement in the same message, and ends with it.
SELECT set_config('lock_timeout', %(lock_timeout)s, true);
