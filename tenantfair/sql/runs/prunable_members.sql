-- The next runs of one status in the batches that ended before a time, from a position on. A batch that has none to
-- offer gives one row with the highest possible id, so that the position moves on and few batches are read.
SELECT batch.finished_at AT TIME ZONE 'UTC', batch.batch_id, coalesce(member.id, %(last)s) AS id
FROM (
    SELECT
        finished_at, batch_id, moving_to, cancelled_at, stage_error, allow_failures, batch_id = %(batch_id)s AS is_begun
    FROM tenantfair_batch
    WHERE finished_at < %(before)s AND (finished_at, batch_id) >= (%(finished_at)s, %(batch_id)s)
    ORDER BY finished_at, batch_id
) AS batch
LEFT JOIN LATERAL (
    SELECT id
    FROM tenantfair_run
    -- Ranges of statuses, so that only tenantfair_run_batch_prunable has the order.
    WHERE batch_id = batch.batch_id
        AND status BETWEEN %(status)s AND %(status)s
        AND id > CASE WHEN batch.is_begun THEN %(id)s::bigint ELSE 0 END
        AND finished_at IS NOT NULL
        AND batch.moving_to IS NULL
        -- An unfinished on_failure run may still read the results.
        AND (
            SELECT report.status
            FROM tenantfair_run AS report
            WHERE report.batch_id = batch.batch_id
                AND report.batch_stage IS NULL
                AND report.status BETWEEN 'running' AND 'waiting'
            ORDER BY report.status, report.id
            LIMIT 1
        ) IS NULL
        -- What a retry can queue goes first: the failed runs, and then the cancelled ones, which may have expired. This
        -- needs no lock, because a retry that has not committed still shows its run as finished.
        AND (
            NOT %(waits_for_retries)s
            OR batch.cancelled_at IS NOT NULL
            OR batch.stage_error IS NULL AND NOT EXISTS (
                SELECT
                FROM (VALUES ('failed', true), ('cancelled', NOT batch.allow_failures)) AS earlier (status, is_retried)
                CROSS JOIN LATERAL (
                    SELECT FROM tenantfair_run AS other
                    WHERE other.batch_id = batch.batch_id
                        AND other.status BETWEEN earlier.status AND earlier.status
                        AND other.finished_at IS NOT NULL
                    ORDER BY other.status, other.id
                    LIMIT 1
                ) AS other
                WHERE earlier.is_retried AND earlier.status <> %(status)s
            )
        )
    ORDER BY status, id
    LIMIT %(limit)s
) AS member ON true
WHERE NOT (batch.is_begun AND %(id)s::bigint = %(last)s)
ORDER BY batch.finished_at, batch.batch_id, id
LIMIT %(limit)s
