-- Moves a locked row to its next tick. `fired` is null if no run was enqueued.
UPDATE tenantfair_periodictask
SET open_from = %(following)s,
    check_at = %(following)s,
    last_tick_at = coalesce(%(fired)s, last_tick_at),
    last_error = ''
WHERE id = %(id)s
