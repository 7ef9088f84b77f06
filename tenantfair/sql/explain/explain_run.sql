-- The facts about one run, by the database's clock unless a test gives the time.
SELECT *
FROM tenantfair_explain(
    %(run_id)s::uuid, coalesce(%(now)s::timestamptz, clock_timestamp()), %(queues)s::text[], %(limit)s::integer
)
