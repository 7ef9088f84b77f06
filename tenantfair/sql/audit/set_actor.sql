-- Names the actor for tenantfair_actor() until the transaction ends, and returns the name that was set before.
WITH previous AS MATERIALIZED (
    SELECT coalesce(current_setting('tenantfair.actor', true), '') AS actor
)
SELECT actor, set_config('tenantfair.actor', %s::text, true) FROM previous
