-- The keys of a tenant that cancelled or interrupted attempts still hold, because their tasks may be executing.
SELECT serial_key, run_id FROM tenantfair_handovers() WHERE scope_key = %(scope_key)s AND not_before > statement_timestamp()
