"""Mutants of weights, shared slots, groups, rates, pauses, priorities and queues."""

from tests.long.mutants.mutant import Mutant, SqlFunction

MUTANTS = (
    Mutant(
        "weight",
        "A turn has as many starts as the tenant's weight.",
        SqlFunction("tenantfair_next_turns", "v_rounds * v_visit.weight", "v_rounds"),
        "claim/test_equal_starts.py::test_weight_three_against_one_splits_the_starts[8]",
    ),
    Mutant(
        "open-turn",
        "A turn that the demand cut short continues in the next call.",
        SqlFunction("tenantfair_advance", "WHEN NOT p_is_filled OR", "WHEN true OR"),
        "claim/test_equal_starts.py::test_weight_three_against_one_splits_the_starts[1]",
    ),
    Mutant(
        "slots",
        "Where slots are shared, a tenant's live claims count against its share.",
        SqlFunction("tenantfair_read_ring", "CASE WHEN NOT c_is_exact THEN weight END", "weight"),
        "claim/test_slots.py::test_threads_go_to_the_fewest_running_per_weight",
    ),
    Mutant(
        "slots-before-loans",
        "Nothing is lent while a tenant below its share waits.",
        SqlFunction(
            "tenantfair_read_ring", "IF tenantfair_is_borrower(v_visit.running, v_visit.weight)", "IF false"
        ),
        "claim/test_slots.py::test_nothing_is_lent_while_a_tenant_below_its_share_waits_beyond_the_scan_budget",
    ),
    Mutant(
        "loans-per-weight",
        "A loan goes to the borrower with the fewest live claims per weight.",
        SqlFunction("tenantfair_rank_loans", "/ borrower.weight", ""),
        "claim/test_slots.py::test_threads_go_to_the_fewest_running_per_weight",
    ),
    Mutant(
        "loans-in-turn",
        "Equal borrowers get loans in turn.",
        SqlFunction("tenantfair_rank_loans", "borrower.lent_at NULLS FIRST,", ""),
        "claim/test_slots.py::test_equal_borrowers_take_the_odd_thread_in_turn",
    ),
    Mutant(
        "reserve",
        "The reserve is not lent after a turn.",
        SqlFunction("tenantfair_lend", "p_call.demand_left - p_reserve", "p_call.demand_left"),
        "claim/test_slots.py::test_the_reserve_is_kept_from_borrowers_and_given_to_a_newcomer",
    ),
    Mutant(
        "reserve-among-borrowers",
        "The reserve is not lent by a claim that finds only borrowers.",
        SqlFunction(
            "tenantfair_run_call",
            "p_call, p_call.reserve",
            """p_call, CASE WHEN p_call.outcomes = '{}' THEN 0 ELSE p_call.reserve END""",
        ),
        "claim/test_slots.py::test_the_reserve_is_kept_from_borrowers_and_given_to_a_newcomer",
    ),
    Mutant(
        "tidy-borrowers",
        "A call that lends first parks the borrowers whose nudges have piled up.",
        SqlFunction("tenantfair_are_tidy", "OR cardinality(named.scopes) = tenantfair_untidy_nudges()", ""),
        "claim/test_slots.py::test_a_borrowers_nudges_are_tidied_although_it_gets_no_visit",
    ),
    Mutant(
        "group-turn",
        "A group has one turn, however many members it has.",
        SqlFunction(
            "tenantfair_read_ring",
            "coalesce(part.weight, 1), coalesce(part.running, 0)",
            "greatest(part.weight, (SELECT count(*) FROM tenantfair_partition WHERE group_key = scheduled.scope_key)),"
            " coalesce(part.running, 0)",
        ),
        "claim/test_groups.py::test_forty_keys_under_one_parent_get_one_fifth_against_four_tenants[50]",
    ),
    Mutant(
        "group-rotation",
        "The members of a group take its turn in rotation.",
        SqlFunction("tenantfair_rotate", "SET member_turn = 1 + (", "SET member_turn = 0 * ("),
        "claim/test_groups.py::test_the_parents_rate_holds_for_the_members_together",
    ),
    Mutant(
        "group-cap",
        "A parent's cap holds for its members together.",
        SqlFunction(
            "tenantfair_group_admission",
            "tenantfair_admitted(member.scope_key)",
            "tenantfair_admitted(p_parent.scope_key)",
        ),
        "claim/test_groups.py::test_a_slot_under_the_parents_cap_goes_to_the_next_member",
    ),
    Mutant(
        "group-rate",
        "A member's start spends a token of its parent.",
        SqlFunction("tenantfair_charge_groups", "v_admitted > 0", "false"),
        "claim/test_groups.py::test_the_parents_rate_holds_for_the_members_together",
    ),
    Mutant(
        "group-pause",
        "A parent's pause stops its members' admitted runs too.",
        SqlFunction("tenantfair_group_candidates", "IF p_parent.paused", "IF false"),
        "claim/test_groups.py::test_the_parents_pause_stops_queued_and_admitted_runs",
    ),
    Mutant(
        "rate",
        "Each admission spends a token.",
        SqlFunction("tenantfair_spend", "p_admitted * c_token", "least(p_admitted, 1) * c_token"),
        "claim/test_limits.py::test_admissions_never_exceed_the_burst_plus_the_rate",
    ),
    Mutant(
        "burst",
        "A tenant saves no more tokens than its burst.",
        SqlFunction("tenantfair_allowance", "least(p_free, p_burst,", "least(p_free, p_burst + 1,"),
        "claim/test_limits.py::test_admissions_never_exceed_the_burst_plus_the_rate",
    ),
    Mutant(
        "pause-tenant",
        "A paused tenant admits no run.",
        SqlFunction("tenantfair_allowance", "WHEN p_paused THEN 0", ""),
        "claim/test_limits.py::test_nothing_starts_during_a_pause_and_everything_after_it[tenant-queued]",
    ),
    Mutant(
        "pause-tenant-admitted",
        "A paused tenant's admitted runs do not start again.",
        SqlFunction("tenantfair_tenant_candidates", "NOT p_tenant.paused", "true"),
        "claim/test_limits.py::test_nothing_starts_during_a_pause_and_everything_after_it[tenant-expired]",
    ),
    Mutant(
        "pause-queue",
        "No run of a paused queue starts.",
        SqlFunction("tenantfair_queue_room", "p_policy.paused_queues ? p_queue", "false"),
        "claim/test_limits.py::test_nothing_starts_during_a_pause_and_everything_after_it[queue-queued]",
    ),
    Mutant(
        "pause-tenant-in-queue",
        "No run of a tenant starts in a queue in which it is paused.",
        SqlFunction(
            "tenantfair_queue_head", "tenantfair_resumes_at(p_pauses,", "tenantfair_resumes_at(NULL,"
        ),
        "policy/test_queue_pauses.py::test_only_the_tenants_runs_in_that_queue_wait",
    ),
    Mutant(
        "pause-tenant-in-queue-admitted",
        "A tenant's admitted runs do not start again in a queue in which it is paused.",
        SqlFunction("tenantfair_tenant_candidates", "(p_tenant.queue_pauses,", "(NULL,"),
        "policy/test_queue_pauses.py::test_runs_that_have_a_slot_wait_too",
    ),
    Mutant(
        "hold-shortens-no-pause",
        "A task's hold does not shorten a pause.",
        SqlFunction("tenantfair_hold", "tenantfair_resumes_at(queue_pauses, p_queue) >= p_until", "false"),
        "execution/test_holds.py::test_a_hold_does_not_end_an_operators_pause",
    ),
    Mutant(
        "own-queue-cap",
        "A tenant's own cap in a queue overrides the default.",
        SqlFunction("tenantfair_queue_cap", "(p_own -> p_queue)::integer", "NULL"),
        "policy/test_queue_caps.py::test_an_override_holds_above_and_below_the_default",
    ),
    Mutant(
        "inactive-queue-cap",
        "A tenant's own cap in a queue counts only while the queue has a default.",
        SqlFunction("tenantfair_queue_cap", "p_default IS NOT NULL", "true"),
        "doctor/test_scheduling.py::test_debt_in_a_queue_goes_by_the_tenants_own_cap_while_that_is_active",
    ),
    Mutant(
        "queue-rate",
        "A tenant's rate in a queue holds its runs there.",
        SqlFunction("tenantfair_queue_head", "p_policy.queue_rates ? lane.queue_name", "false"),
        "policy/test_queue_rates.py::test_each_tenant_has_its_own_rate_and_its_other_queues_go_on",
    ),
    Mutant(
        "queue-rate-spent",
        "A start spends a token of its tenant's rate in the queue.",
        SqlFunction("tenantfair_lease_picks", "v_rated ? part.scope_key", "false"),
        "policy/test_queue_rates.py::test_each_tenant_has_its_own_rate_and_its_other_queues_go_on",
    ),
    Mutant(
        "pause-domain",
        "No run starts while the domain is paused.",
        SqlFunction("tenantfair_run_call", "IF (p_call.policy).paused", "IF false"),
        "claim/test_limits.py::test_nothing_starts_during_a_pause_and_everything_after_it[domain-queued]",
    ),
    Mutant(
        "priority",
        "A tenant's runs of a higher priority start first.",
        SqlFunction("tenantfair_queue_head", "head.priority DESC,", ""),
        "claim/test_queues.py::test_priority_orders_a_tenants_due_runs_across_its_queues",
    ),
    Mutant(
        "queue-filter",
        "A claim for some queues admits no run of another.",
        SqlFunction("tenantfair_queue_head", "lane.queue_name = ANY (p_request.queues)", "true"),
        "claim/test_queues.py::test_a_visited_tenant_starts_only_the_runs_of_the_claims_queues[queued]",
    ),
    Mutant(
        "queue-filter-admitted",
        "A claim for some queues takes over no run of another.",
        SqlFunction("tenantfair_tenant_candidates", "run.queue_name = ANY (p_request.queues)", "true"),
        "claim/test_queues.py::test_another_queues_backlog_is_passed_once_and_left_for_its_workers[expired]",
    ),
    Mutant(
        "queue-cursor",
        "Each set of queues has a cursor of its own.",
        SqlFunction(
            "tenantfair_begin_walk",
            "tenantfair_load_cursor(p_call.policy, p_queues)",
            "tenantfair_load_cursor(p_call.policy, NULL)",
        ),
        "claim/test_queues.py::test_workers_of_different_queues_that_alternate_starve_no_tenant",
    ),
    Mutant(
        "queue-cap",
        "A queue's cap holds for each tenant, over all priorities.",
        SqlFunction("tenantfair_queue_head", "head.place_in_queue <= head.room", "true"),
        "claim/test_queues.py::test_a_queue_cap_lets_mail_pass_the_tenants_own_imports",
    ),
)
