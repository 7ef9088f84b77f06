-- Names the actor for tenantfair_actor(), until the transaction ends.
SELECT set_config('tenantfair.actor', %s::text, true)
