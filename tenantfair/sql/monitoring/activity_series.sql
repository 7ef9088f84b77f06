-- The latest buckets of one width, oldest first, with zeros where nothing was recorded.
SELECT
    moment.start, coalesce(bucket.starts, 0), coalesce(bucket.completed, 0), coalesce(bucket.failed, 0),
    coalesce(bucket.retried, 0), bucket.total_wait / nullif(bucket.starts, 0),
    CASE WHEN bucket.starts > 0 THEN bucket.max_wait END
FROM make_interval(secs => %(seconds)s::integer) AS width
CROSS JOIN generate_series(0, %(buckets)s::integer - 1) AS back
CROSS JOIN LATERAL (SELECT date_bin(width, statement_timestamp(), 'epoch') - back * width) AS moment (start)
LEFT JOIN tenantfair_activitybucket AS bucket ON bucket.seconds = %(seconds)s AND bucket.start = moment.start
ORDER BY moment.start
