-- Locks the tables for a migration in the order in which claims and commits take them, so that it cannot deadlock
-- with either.
LOCK TABLE tenantfair_policy, tenantfair_run, tenantfair_pending, tenantfair_partition, tenantfair_schedule
    IN ACCESS EXCLUSIVE MODE;
