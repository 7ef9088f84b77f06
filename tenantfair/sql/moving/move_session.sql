-- The settings of each transaction of a move.
SELECT
    -- A mover whose host vanishes must not keep the tenant's partition locked.
    set_config('idle_in_transaction_session_timeout', '60s', true),
    -- The next step commits on the other database. If a crash undid this one, runs would be lost or doubled.
    CASE
        WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true)
    END
