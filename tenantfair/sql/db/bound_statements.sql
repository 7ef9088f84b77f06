-- Limits each statement of this transaction, so that the server ends the session of a client that has given up.

SELECT set_config('statement_timeout', %(milliseconds)s::text, true)
