"""The functions that nothing calls any more. They stay installed, because earlier releases check for them."""

RETIRED_FUNCTIONS = {
    "tenantfair_divide_loans",
    "tenantfair_end_visits",
    "tenantfair_lease_extras",
    "tenantfair_lease_runs",
    "tenantfair_next_in_queues",
    "tenantfair_pick_runs",
    "tenantfair_plan_loans",
    "tenantfair_plan_turns",
    "tenantfair_queued_candidates",
    "tenantfair_scan",
    "tenantfair_trace_rows",
    "tenantfair_walk",
    "tenantfair_walk_sets",
    "tenantfair_without_borrowers",
}
