-- Those of these runs whose cancelled or interrupted tasks may still execute.
SELECT run_id FROM tenantfair_place WHERE run_id = ANY (%(ids)s::uuid[]) AND not_before > statement_timestamp()
