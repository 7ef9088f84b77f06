-- The facts about one run, by the database's clock unless a test gives the time.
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
CROSS JOIN tenantfair_explain(
    %(run_id)s::uuid, clock.now, tenantfair_queue_set(%(queue)s::text, %(queues)s::text[], tenantfair_queue_limits()),
    %(limit)s::integer
) AS facts
