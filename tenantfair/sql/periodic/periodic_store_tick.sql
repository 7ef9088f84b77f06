-- Records a piece of a tick in a locked row. The tick counts as taken from its first piece on.
UPDATE tenantfair_periodictick
SET last_tick_at = greatest(last_tick_at, %(tick)s),
    progress = %(progress)s::jsonb,
    last_error = %(last_error)s,
    last_runs = jsonb_path_query_array(to_jsonb(%(run_ids)s::uuid[]) || coalesce(last_runs, '[]'), '$[0 to 9]')
WHERE name = %(name)s
