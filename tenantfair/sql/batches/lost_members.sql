-- Those of the statuses in which a batch that is still at work has counted more members than it has rows for.
-- During a move each database has only some of the members, so such a batch is left out.
SELECT counted.status
FROM tenantfair_batch AS batch
CROSS JOIN tenantfair_own_batch_notes(batch.batch_id) AS own
CROSS JOIN LATERAL (
    VALUES ('completed', batch.completed + coalesce(own.completed, 0)), ('failed', batch.failed + coalesce(own.failed, 0))
) AS counted (status, members)
WHERE batch.batch_id = %(batch_id)s AND batch.moving_to IS NULL
    AND (
        batch.finished_at IS NULL
        OR EXISTS (
            SELECT FROM tenantfair_run
            WHERE batch_id = %(batch_id)s AND batch_stage IS NULL AND status BETWEEN 'running' AND 'waiting'
        )
    )
    AND counted.status = ANY (%(statuses)s::text[])
    AND counted.members > (
        SELECT count(batch_stage) FROM tenantfair_run
        WHERE batch_id = batch.batch_id AND status = counted.status AND finished_at IS NOT NULL
    )
