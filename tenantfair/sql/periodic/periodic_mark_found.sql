-- Notes on the next due rows after the id `after` that a worker has found them in time, so that no worker skips
-- them however long the backlog takes. Returns the last id, or null if there were none.
WITH marked AS (
    UPDATE tenantfair_periodictask
    SET found_at = %(now)s
    WHERE id = ANY (ARRAY(
        SELECT id
        FROM tenantfair_periodictask
        WHERE id > %(after)s
            AND enabled AND check_at <= %(now)s
            AND missed = 'skip' AND last_error = '' AND open_from >= %(missed_before)s
            AND (found_at IS NULL OR found_at < open_from)
        ORDER BY id
        LIMIT 1000
        FOR NO KEY UPDATE SKIP LOCKED
    ))
    RETURNING id
)
SELECT max(id) FROM marked
