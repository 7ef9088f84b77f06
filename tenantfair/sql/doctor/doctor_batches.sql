-- The batches whose row contradicts their runs, with the right counts; of some tenants, or of all if that is null.
-- During a move each database has only some of the members, so such a batch is left out.
WITH found AS (
    SELECT
        batch_id,
        min(scope_key) AS scope_key,
        count(batch_stage) AS total,
        count(batch_stage) FILTER (WHERE finished_at IS NULL) AS unfinished,
        count(batch_stage) FILTER (WHERE status = 'completed') AS completed,
        count(batch_stage) FILTER (WHERE status = 'failed') AS failed,
        count(batch_stage) FILTER (WHERE status = 'cancelled') AS cancelled
    FROM tenantfair_run
    WHERE batch_id IS NOT NULL AND (%(scopes)s::text[] IS NULL OR scope_key = ANY (%(scopes)s::text[]))
    GROUP BY batch_id
),
compared AS (
    SELECT
        batch_id,
        coalesce(batch.scope_key, found.scope_key) AS scope_key,
        batch.finished_at,
        ARRAY[batch.unfinished, batch.completed, batch.failed, batch.cancelled] AS stored,
        CASE
            WHEN found.total >= batch.unfinished + batch.completed + batch.failed + batch.cancelled
                THEN ARRAY[found.unfinished, found.completed, found.failed, found.cancelled]
            -- Finished members may have been pruned, so their counts are only ever raised.
            ELSE ARRAY[
                coalesce(found.unfinished, 0), greatest(batch.completed, found.completed),
                greatest(batch.failed, found.failed), greatest(batch.cancelled, found.cancelled)
            ]
        END AS counted
    FROM tenantfair_batch AS batch
    FULL JOIN found USING (batch_id)
    WHERE batch.moving_to IS NULL
)
SELECT batch_id, scope_key, stored, counted
FROM compared
WHERE (stored <> counted OR (finished_at IS NULL) <> (counted[1] > 0))
    -- What follows may be waiting for a place.
    AND (stored = counted AND finished_at IS NULL AND scope_key IN (
        SELECT scope_key FROM tenantfair_handovers() WHERE serial_key = ''
    )) IS NOT TRUE
    AND (%(scopes)s::text[] IS NULL OR scope_key = ANY (%(scopes)s::text[]))
ORDER BY batch_id
