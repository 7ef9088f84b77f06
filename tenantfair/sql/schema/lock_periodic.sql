-- Precedes lock_domain in a migration that alters these tables, because a tick locks its row before it enqueues.
LOCK TABLE tenantfair_periodictick, tenantfair_periodictask IN ACCESS EXCLUSIVE MODE;
