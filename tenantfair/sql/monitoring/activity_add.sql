-- Adds a tally to one bucket of each width. The two statements are sent as one message, so they share their
-- statement_timestamp() and commit together.
INSERT INTO tenantfair_activitybucket AS bucket (seconds, start, starts, completed, failed, retried, total_wait, max_wait)
SELECT
    seconds, date_bin(make_interval(secs => seconds), statement_timestamp() - %(age)s, 'epoch'),
    %(starts)s, %(completed)s, %(failed)s, %(retried)s, %(total_wait)s, %(max_wait)s
FROM unnest(%(widths)s::integer[]) AS seconds
-- All workers lock the buckets in the same order.
ORDER BY seconds
ON CONFLICT (seconds, start) DO UPDATE SET
    starts = bucket.starts + excluded.starts,
    completed = bucket.completed + excluded.completed,
    failed = bucket.failed + excluded.failed,
    retried = bucket.retried + excluded.retried,
    total_wait = bucket.total_wait + excluded.total_wait,
    max_wait = greatest(bucket.max_wait, excluded.max_wait);

-- The locks taken above keep other workers from adding groups while this statement counts them.
WITH arriving AS (
    SELECT seconds, start, failure.*, failure.task_path = '' OR EXISTS (
        SELECT FROM tenantfair_failurebucket AS known
        WHERE (known.seconds, known.start, known.task_path, known.error_class)
            = (width.seconds, moment.start, failure.task_path, failure.error_class)
    ) AS has_place
    FROM unnest(%(widths)s::integer[]) AS width (seconds)
    CROSS JOIN date_bin(make_interval(secs => seconds), statement_timestamp() - %(age)s, 'epoch') AS moment (start)
    CROSS JOIN unnest(%(tasks)s::text[], %(errors)s::text[], %(counts)s::bigint[]) AS failure (task_path, error_class, count)
), placed AS (
    SELECT *, has_place OR row_number() OVER (PARTITION BY seconds, has_place ORDER BY count DESC) + (
        SELECT count(*) FROM tenantfair_failurebucket AS known
        WHERE known.seconds = arriving.seconds AND known.start = arriving.start AND known.task_path <> ''
    ) <= %(groups)s AS fits
    FROM arriving
)
INSERT INTO tenantfair_failurebucket AS bucket (seconds, start, task_path, error_class, count, last_at)
SELECT
    seconds, start, CASE WHEN fits THEN task_path ELSE '' END, CASE WHEN fits THEN error_class ELSE '' END,
    sum(count), statement_timestamp() - %(age)s
FROM placed
GROUP BY 1, 2, 3, 4
ON CONFLICT (seconds, start, task_path, error_class) DO UPDATE SET
    count = bucket.count + excluded.count,
    last_at = greatest(bucket.last_at, excluded.last_at)
