-- For each customer: the runs that started before its first one, the seconds from the first start of all to the
-- end of its last run, and how many of its statements were booked.
SELECT
    served.slug,
    (SELECT count(*) FROM tenantfair_run WHERE started_at < served.first_start),
    extract(epoch FROM served.last_finish - min(served.first_start) OVER ())::float,
    served.booked
FROM (
    SELECT
        customer.slug,
        min(run.started_at) AS first_start,
        max(run.finished_at) AS last_finish,
        count(*) FILTER (WHERE run.status = 'completed' AND statement.transaction_count > 0) AS booked
    FROM statements_import AS statement
    JOIN statements_customer AS customer ON customer.id = statement.customer_id
    JOIN tenantfair_run AS run ON run.run_id = statement.work_id
    GROUP BY customer.slug
) AS served
