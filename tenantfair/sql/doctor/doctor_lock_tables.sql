-- Locks out writers during a reinstall, in the order in which claims and commits lock these tables.
LOCK TABLE tenantfair_policy, tenantfair_run, tenantfair_pending, tenantfair_partition, tenantfair_schedule
IN SHARE ROW EXCLUSIVE MODE
