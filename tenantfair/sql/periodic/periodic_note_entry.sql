-- The entry has just been fired by hand, so its error is past. A worker stores one again if it is not.
UPDATE tenantfair_periodictick
SET last_runs = jsonb_path_query_array(to_jsonb(%(run_ids)s::uuid[]) || coalesce(last_runs, '[]'), '$[0 to 9]'),
    last_error = NULL
WHERE name = %(key)s
