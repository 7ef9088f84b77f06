"""Mutants of the rotation and of the bounds on one call."""

from tests.long.mutants.mutant import Mutant, SqlFunction

MUTANTS = (
    Mutant(
        "cursor",
        "A claim continues from the cursor that the previous one left.",
        SqlFunction(
            "tenantfair_save_cursor", "scan_ring_position = p_cursor.ring_position", "scan_ring_position = 0"
        ),
        "claim/test_equal_starts.py::test_equal_tenants_never_differ_by_more_than_one_start[1-3]",
    ),
    Mutant(
        "equal-starts",
        "Equal tenants get equal starts, to within one.",
        SqlFunction(
            "tenantfair_next_turns",
            "p_call.demand_left / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)",
            "p_call.demand_left",
        ),
        "claim/test_equal_starts.py::test_equal_tenants_never_differ_by_more_than_one_start[8-3]",
    ),
    Mutant(
        "quantum",
        "A grant has at most eight runs while another tenant waits.",
        SqlFunction("tenantfair_next_turns", "THEN 8", "THEN 9"),
        "claim/test_visits.py::test_visit_grants_at_most_eight_while_another_tenant_waits",
    ),
    Mutant(
        "lap-end",
        "A lap ends however many tenants arrive during it.",
        SqlFunction(
            "tenantfair_load_cursor",
            "coalesce(p_policy.scan_lap_end, tenantfair_lap_end())",
            "tenantfair_lap_end()",
        ),
        "claim/test_equal_starts.py::test_a_new_tenant_before_each_claim_starves_no_old_one[2]",
    ),
    Mutant(
        "scan-budget",
        "A call inspects no more positions than the policy's scan budget.",
        SqlFunction(
            "tenantfair_begin_walk", "(p_call.policy).scan_budget", "(p_call.policy).scan_budget + 1"
        ),
        "claim/test_ring.py::test_budget_is_the_policys",
    ),
    Mutant(
        "outcome-limit",
        "A call returns at most 256 outcomes.",
        SqlFunction("tenantfair_claim_queues", "integer := 256", "integer := 257"),
        "claim/test_visits.py::test_call_has_at_most_256_outcomes[257]",
    ),
)
