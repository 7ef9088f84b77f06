-- Records on a tenant's row that the tasks of some of its runs have harmed a worker's process. Of two marks for one
-- task the longer one stays, and of all marks the 16 longest, because each claim of the tenant reads them.

UPDATE tenantfair_partition AS part
SET isolation = (
    SELECT jsonb_object_agg(longest.task_path, longest.mark)
    FROM (
        SELECT *
        FROM (
            SELECT DISTINCT ON (task_path) *
            FROM (
                SELECT * FROM jsonb_each(CASE jsonb_typeof(part.isolation) WHEN 'object' THEN part.isolation END)
                UNION ALL
                SELECT
                    run.task_path,
                    jsonb_build_object(
                        'harm', %(harm)s::text,
                        'until', extract(epoch FROM clock_timestamp())::float8 + %(seconds)s::float8
                    )
                FROM tenantfair_run AS run
                WHERE run.run_id = ANY (%(run_id)s::uuid[]) AND run.scope_key = part.scope_key
            ) AS marks (task_path, mark)
            ORDER BY task_path, mark -> 'until' DESC NULLS LAST
        ) AS by_task
        ORDER BY mark -> 'until' DESC NULLS LAST
        LIMIT 16
    ) AS longest
)
WHERE part.scope_key = ANY (ARRAY (SELECT scope_key FROM tenantfair_run WHERE run_id = ANY (%(run_id)s::uuid[])))
