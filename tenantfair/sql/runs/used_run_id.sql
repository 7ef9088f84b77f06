-- Returns one of these ids that a run has, if any.
SELECT run_id FROM tenantfair_run WHERE run_id = ANY (%(run_ids)s::uuid[]) LIMIT 1
