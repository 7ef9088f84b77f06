-- Written by `make sql`; do not edit.

DROP FUNCTION tenantfair_add_cursors;

DROP FUNCTION tenantfair_begin_walk;

DROP FUNCTION tenantfair_call_row;

DROP FUNCTION tenantfair_divide_among_sets;

DROP FUNCTION tenantfair_end_set_walk;

DROP FUNCTION tenantfair_end_walk;

DROP FUNCTION tenantfair_inspection_rows;

DROP FUNCTION tenantfair_lap_margin;

DROP FUNCTION tenantfair_lease_picks;

DROP FUNCTION tenantfair_lend;

DROP FUNCTION tenantfair_lend_in_sets;

DROP FUNCTION tenantfair_make_picks;

DROP FUNCTION tenantfair_max_grants;

DROP FUNCTION tenantfair_max_weight;

DROP FUNCTION tenantfair_next_turns;

DROP FUNCTION tenantfair_only_counted;

DROP FUNCTION tenantfair_outcome_rows;

DROP FUNCTION tenantfair_read_ring;

DROP FUNCTION tenantfair_run_call;

DROP FUNCTION tenantfair_run_sets;

DROP FUNCTION tenantfair_serve;

DROP FUNCTION tenantfair_take_turns;

DROP FUNCTION tenantfair_untidy_nudges;

DROP FUNCTION tenantfair_unvisited;

DROP FUNCTION tenantfair_waits_in;

DROP FUNCTION tenantfair_wake;
