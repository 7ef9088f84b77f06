-- Sets the counts of the given, locked scopes to their unfinished runs, or to 0 without a partition, and returns the
-- changes. tenantfair_schedule_guard refuses the write unless the transaction-local setting tenantfair.folding_N
-- holds the transaction's id. Only tenantfair_fold() and this statement set it.
WITH marker AS MATERIALIZED (
    SELECT
        set_config('tenantfair.folding_' || 'tenantfair_run'::regclass::oid::text, pg_current_xact_id()::text, true) AS folding
),
recount AS MATERIALIZED (
    SELECT
        schedule.scope_key,
        schedule.unfinished_count AS before,
        CASE WHEN part.scope_key IS NULL THEN 0 ELSE coalesce(unfinished.number, 0) END AS after
    FROM tenantfair_schedule AS schedule
    LEFT JOIN tenantfair_partition AS part
        ON part.scope_key = schedule.scope_key
    LEFT JOIN (
        SELECT
            scope_key,
            count(*) AS number
        FROM tenantfair_run
        WHERE finished_at IS NULL
            AND scope_key = ANY (%(scopes)s::text[])
        GROUP BY scope_key
    ) AS unfinished
        ON unfinished.scope_key = schedule.scope_key
    WHERE schedule.scope_key = ANY (%(scopes)s::text[])
)
UPDATE tenantfair_schedule AS schedule
SET unfinished_count = recount.after
FROM recount, marker
WHERE schedule.scope_key = recount.scope_key
    AND recount.before <> recount.after
    AND marker.folding IS NOT NULL
RETURNING schedule.scope_key, recount.before, recount.after
