-- Describes the given stalled waits: by tenant, or by queue if that has no worker. A null queue stands for any.
WITH due AS (
    SELECT stalled.kind, run.scope_key, run.queue_name, count(*) AS number, min(run.wake_at) AS since
    FROM (SELECT DISTINCT * FROM unnest(%(kinds)s::text[], %(scope_keys)s::text[], %(queues)s::text[])) AS stalled (kind, scope_key, queue)
    JOIN tenantfair_run AS run ON run.scope_key = stalled.scope_key AND run.queue_name = stalled.queue IS NOT FALSE
    WHERE run.status = 'running' AND run.wake_at <= statement_timestamp()
    GROUP BY 1, 2, 3
),
described (kind, scope_key, rank, example) AS (
    SELECT
        kind,
        scope_key,
        sum(number),
        quote_literal(scope_key) || ' has ' || sum(number) || ' due runs, the first since '
        || date_trunc('second', min(since)) || ', in queue ' || string_agg(quote_literal(queue_name), ', ' ORDER BY queue_name)
    FROM due
    WHERE kind = 'stalled'
    GROUP BY kind, scope_key
    UNION ALL
    SELECT
        kind,
        NULL,
        sum(number),
        'queue ' || quote_literal(queue_name) || ' has ' || sum(number) || ' due runs, the first since '
        || date_trunc('second', min(since))
    FROM due
    WHERE kind = 'queue_unserved'
    GROUP BY kind, queue_name
)
SELECT kind, scope_key, example FROM described ORDER BY rank DESC, example
