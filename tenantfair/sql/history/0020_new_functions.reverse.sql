-- Written by `make sql`; do not edit.

DROP FUNCTION tenantfair_absorbed_ids;

DROP FUNCTION tenantfair_follow_up_on;

DROP FUNCTION tenantfair_is_repeated_pause;

DROP FUNCTION tenantfair_keep_order;

DROP FUNCTION tenantfair_nudged;

DROP FUNCTION tenantfair_recorded_ends;

DROP FUNCTION tenantfair_run_ended;
