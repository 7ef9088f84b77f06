-- Counts one page of the runs that were due at `until`, by task and queue. Each group comes with the due time and id
-- of its first and its last run. Times are microseconds since the epoch, so that JSON stores them exactly.
-- The ids are those of the runs that may be retrying.
SELECT task_path, queue_name, count(*), min(sort_key), array_agg(id) FILTER (WHERE was_tried), max(sort_key)
FROM (
    SELECT
        id, task_path, queue_name, ARRAY[(extract(epoch FROM wake_at) * 1000000)::bigint, id] AS sort_key,
        greatest(failures, claim_attempts, claim_abandons) > 0 AS was_tried
    FROM tenantfair_run
    WHERE status = 'running' AND wake_at <= %(until)s AND (wake_at, id) > (%(after_time)s, %(after_id)s)
    ORDER BY wake_at, id
    LIMIT %(limit)s
) AS page
GROUP BY task_path, queue_name
