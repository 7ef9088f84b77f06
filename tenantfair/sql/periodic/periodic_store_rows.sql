-- Moves locked rows to their next tick, or postpones them. A null `open_from` leaves the tick open.
UPDATE tenantfair_periodictask AS task
SET open_from = coalesce(change.open_from, task.open_from),
    last_schedule = coalesce(change.schedule, task.last_schedule),
    check_at = change.check_at,
    found_at = change.found_at,
    last_tick_at = coalesce(change.last_tick_at, task.last_tick_at),
    last_error = change.last_error,
    last_runs = coalesce(
        jsonb_path_query_array(to_jsonb(change.run_id) || coalesce(task.last_runs, '[]'), '$[0 to 9]'), task.last_runs
    )
FROM unnest(
    %(id)s::bigint[],
    %(check_at)s::timestamptz[],
    %(last_error)s::text[],
    %(open_from)s::timestamptz[],
    %(schedule)s::text[],
    %(last_tick_at)s::timestamptz[],
    %(found_at)s::timestamptz[],
    %(run_id)s::uuid[]
) AS change (id, check_at, last_error, open_from, schedule, last_tick_at, found_at, run_id)
WHERE task.id = change.id AND task.id = ANY (%(id)s::bigint[])
