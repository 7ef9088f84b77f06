-- The facts about each tenant's longest-waiting run. A tenant without unfinished runs gets no row.
WITH clock AS MATERIALIZED (SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now)
SELECT facts.*
FROM clock
CROSS JOIN unnest(%(scope_keys)s::text[]) AS wanted (scope_key)
CROSS JOIN tenantfair_explain(tenantfair_longest_waiting(wanted.scope_key, clock.now), clock.now, NULL, NULL) AS facts
