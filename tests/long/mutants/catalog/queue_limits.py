"""Mutants of the limits that all tenants share in a queue."""

from tests.long.mutants.mutant import Mutant, SqlFunction

MUTANTS = (
    Mutant(
        "shared-demand",
        "A limited queue's walk asks for no more than its room.",
        SqlFunction("tenantfair_run_sets", "least(v_left, (p_call.queue_set).room)", "v_left"),
        "claim/test_queue_limits.py::test_the_cap_holds_across_tenants[None]",
    ),
    Mutant(
        "shared-count",
        "A queue's cap counts that queue's runs only.",
        SqlFunction("tenantfair_queue_allowance", "AND run.queue_name = p_queue", ""),
        "claim/test_queue_limits.py::test_the_cap_holds_across_tenants[None]",
    ),
    Mutant(
        "shared-expired",
        "An expired lease frees its slot of the queue.",
        SqlFunction("tenantfair_queue_allowance", "AND run.claimed_at >= p_expired_before", ""),
        "claim/test_queue_limits.py::test_an_expired_lease_frees_its_slot_unless_it_has_to_be_reaped",
    ),
    Mutant(
        "shared-bucket",
        "A claim stores the tokens that it has spent.",
        SqlFunction("tenantfair_end_set_walk", ", queue_buckets = v_policy.queue_buckets", ""),
        "claim/test_queue_limits.py::test_a_lone_tenant_gets_the_burst_and_then_every_token",
    ),
    Mutant(
        "shared-late",
        "A run that is past its expiry costs the queue no token.",
        SqlFunction("tenantfair_spend_queue", "AND (started_at >= expires_at) IS NOT TRUE", ""),
        "claim/test_queue_limits.py::test_a_run_whose_task_is_not_called_costs_no_token[columns1]",
    ),
    Mutant(
        "shared-queued",
        "The walk of all queues starts no queued run of a limited one.",
        SqlFunction("tenantfair_queue_head", "NOT p_policy.queue_limits ? lane.queue_name", "true"),
        "claim/test_queue_limits.py::test_every_start_needs_a_token_and_the_tenants_other_runs_pass[queued]",
    ),
    Mutant(
        "shared-restart",
        "The walk of all queues restarts no run of a limited one.",
        SqlFunction("tenantfair_tenant_candidates", "NOT p_policy.queue_limits ? run.queue_name", "true"),
        "claim/test_queue_limits.py::test_every_start_needs_a_token_and_the_tenants_other_runs_pass[expired]",
    ),
    Mutant(
        "shared-tokens",
        "The walks of one call give out different claim tokens.",
        SqlFunction("tenantfair_lease_picks", "1000 + c_earlier", "1000"),
        "claim/test_queue_limits.py::test_every_start_needs_a_token_and_the_tenants_other_runs_pass[queued]",
    ),
    Mutant(
        "shared-starts",
        "A scarce limit shares starts, also where slots are shared.",
        SqlFunction("tenantfair_run_sets", "p_call.policy.share := 'starts';", ""),
        "claim/test_queue_limits.py::test_tokens_go_by_weight_whatever_the_backlogs_the_durations_and_the_other_queues[slots]",
    ),
    Mutant(
        "shared-walk",
        "Tenants that wait in a full queue cost other claims no visit.",
        SqlFunction("tenantfair_read_ring", "p_until, v_queues", "p_until, c_walk.queues"),
        "claim/test_queue_limits.py::test_a_full_queue_costs_no_visits_and_says_when_to_come_back[tenants]",
    ),
    Mutant(
        "shared-members",
        "Members that wait in a full queue do not cut their group's visit short.",
        SqlFunction("tenantfair_next_place", "NOT tenantfair_queue_limits() ? head.queue_name", "true"),
        "claim/test_queue_limits.py::test_a_full_queue_costs_no_visits_and_says_when_to_come_back[members]",
    ),
    Mutant(
        "shared-idle",
        "The idle check knows that a queue is full.",
        SqlFunction("tenantfair_next_claim_at", "own.room = 0", "false"),
        "claim/test_queue_limits.py::test_a_full_queue_costs_no_visits_and_says_when_to_come_back[tenants]",
    ),
    Mutant(
        "shared-order",
        "The sets of queues take turns at being first.",
        SqlFunction("tenantfair_end_set_walk", "queue_order = v_policy.queue_order,", ""),
        "claim/test_queue_limits.py::test_limited_queues_and_the_others_take_turns_at_a_scarce_thread",
    ),
    Mutant(
        "shared-reserve",
        "A borrower does not get the reserve through a limited queue.",
        SqlFunction("tenantfair_live_claims", ", '']", "]"),
        "claim/test_queue_limits.py::test_the_reserve_goes_only_to_a_tenant_below_its_share",
    ),
    Mutant(
        "shared-ahead",
        "No run of a limited queue is claimed ahead.",
        SqlFunction("tenantfair_claim_queues", "= 'true'", "= 'never'"),
        "claim/test_queue_limits.py::test_a_claim_ahead_stops_only_for_a_limited_run_that_could_start",
    ),
    Mutant(
        "shared-turns-first",
        "Nothing is lent in a set while a tenant below its share waits there.",
        SqlFunction("tenantfair_lend_in_sets", "IF v_has_turns OR", "IF"),
        "claim/test_queue_limits.py::test_a_token_that_a_late_run_leaves_goes_to_a_turn_before_a_loan",
    ),
    Mutant(
        "shared-snapshot",
        "A walk records a snapshot from before its borrowers were read.",
        SqlFunction("tenantfair_begin_walk", "p_call.snapshot", "pg_current_snapshot()"),
        "certify/test_queue_limits.py::test_a_tenant_that_begins_to_wait_during_a_call_is_not_passed[finish-False]",
    ),
    Mutant(
        "shared-commits",
        "A walk sees what was committed while the previous one was stored.",
        SqlFunction("tenantfair_end_set_walk", "p_call.borrowers := '{}';", ""),
        "certify/test_queue_limits.py::test_a_tenant_that_begins_to_wait_during_a_call_is_not_passed[finish-True]",
    ),
    Mutant(
        "shares-quiet",
        "A tenant with nothing running starts at once.",
        SqlFunction("tenantfair_lend_in_sets", "integer := p_call.reserve +", "integer :="),
        "claim/shares/test_rules.py::test_a_quiet_tenant_starts_at_once[two_queues]",
    ),
    Mutant(
        "shares-ample",
        "A limit that is never reached changes no share.",
        SqlFunction(
            "tenantfair_divide_among_sets",
            "SELECT own FROM",
            """SELECT jsonb_populate_record(own, '{"running": 0}') FROM""",
        ),
        "claim/shares/test_rules.py::test_an_ample_limit_changes_no_share[one_quick]",
    ),
    Mutant(
        "shares-others",
        "A limit lowers no other tenant's share.",
        SqlFunction("tenantfair_run_sets", "p_call.passed := coalesce(v_scarce.passed, '{}');", ""),
        "claim/shares/test_rules.py::test_a_scarce_limit_takes_no_threads_from_another_queue[cap]",
    ),
    Mutant(
        "shares-rate",
        "A scarce rate goes by weight, whatever its tenants run elsewhere.",
        SqlFunction("tenantfair_kept_for_tokens", "RETURN v_kept;", "RETURN 0;"),
        "claim/shares/test_rules.py::test_a_tenants_imports_cost_it_no_turn_at_a_rate[readme]",
    ),
    Mutant(
        "shares-same",
        "Naming all queues gives the shares of naming none.",
        SqlFunction(
            "tenantfair_waits_in", "(nudge.queue_name = ANY (p_queues))", "(nudge.queue_name = p_queues[1])"
        ),
        "claim/shares/test_rules.py::test_naming_all_queues_changes_no_share",
    ),
)
