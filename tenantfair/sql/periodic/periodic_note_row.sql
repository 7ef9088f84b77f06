UPDATE tenantfair_periodictask
SET last_runs = jsonb_path_query_array(to_jsonb(%(run_ids)s::uuid[]) || coalesce(last_runs, '[]'), '$[0 to 9]')
WHERE id = %(key)s
