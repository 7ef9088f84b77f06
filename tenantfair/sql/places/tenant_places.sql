-- The cancelled, deleted or interrupted runs of a tenant whose tasks may still execute, each with its serial key or ''.
SELECT run_id, serial_key FROM tenantfair_handovers() WHERE scope_key = %(scope_key)s AND not_before > statement_timestamp()
