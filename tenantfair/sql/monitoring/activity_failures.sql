-- The failures in the latest buckets of one width, by task and class of error.
SELECT task_path, error_class, sum(count)::bigint AS failures, max(last_at) AS latest
FROM tenantfair_failurebucket
WHERE seconds = %(seconds)s
    AND start > statement_timestamp() - make_interval(secs => %(seconds)s::integer * %(buckets)s::integer)
GROUP BY task_path, error_class
ORDER BY failures DESC, latest DESC, task_path, error_class
LIMIT %(limit)s
