-- The facts about each tenant's longest-waiting run. A tenant without unfinished runs gets no row.
WITH clock AS MATERIALIZED (SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now)
SELECT
    facts.*,
    tenantfair_paused_since(
        facts.run_id, CASE WHEN facts.reason IS NULL OR facts.reason <> ALL (%(not_due)s::text[]) THEN facts.due_at END
    ) AS paused_since,
    CASE WHEN (facts.reason, facts.limited_by) = ('paused', 'queue')
        THEN tenantfair_paused_by(coalesce(facts.tenant_id, ''), facts.queue)
    END AS paused_by
FROM clock
CROSS JOIN unnest(%(scope_keys)s::text[]) AS wanted (scope_key)
CROSS JOIN tenantfair_explain(tenantfair_longest_waiting(wanted.scope_key, clock.now), clock.now, NULL, NULL) AS facts
