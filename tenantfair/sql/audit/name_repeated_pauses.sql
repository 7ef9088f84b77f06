-- Has the next write of the policy record these queues or tasks as paused again. The trigger does that, so that a role
-- which may pause needs no right on the history.
SELECT set_config('tenantfair.paused_again', %s::text, true)
