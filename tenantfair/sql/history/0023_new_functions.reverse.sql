-- Written by `make sql`; do not edit.

DROP FUNCTION tenantfair_enlist_for;

DROP FUNCTION tenantfair_needs_tidying;

DROP FUNCTION tenantfair_nudge_turn;

DROP FUNCTION tenantfair_with_queue;
