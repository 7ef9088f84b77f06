-- The facts about one run, by the database's clock unless a test gives the time.
SELECT
    facts.*,
    tenantfair_paused_since(
        facts.run_id, CASE WHEN facts.reason IS NULL OR facts.reason <> ALL (%(not_due)s::text[]) THEN facts.due_at END
    ) AS paused_since
FROM tenantfair_explain(
    %(run_id)s::uuid, coalesce(%(now)s::timestamptz, clock_timestamp()), %(queues)s::text[], %(limit)s::integer
) AS facts
