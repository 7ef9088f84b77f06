"""Mutants of the cap, the order of a tenant's runs, the recheck, poison and epochs."""

from tests.long.mutants.mutant import Mutant, SqlFunction

MUTANTS = (
    Mutant(
        "cap",
        "A tenant admits no more runs than its cap.",
        SqlFunction("tenantfair_admission_since", "own.cap - cardinality", "own.cap + 1 - cardinality"),
        "claim/test_cap.py::test_exactly_the_oldest_up_to_the_cap_are_admitted",
    ),
    Mutant(
        "cap-override",
        "A tenant's own cap takes precedence over the default.",
        SqlFunction(
            "tenantfair_admission_since",
            "coalesce(p_tenant.max_active, p_policy.max_active)",
            "p_policy.max_active",
        ),
        "claim/test_visits.py::test_override_beats_the_default_and_null_inherits_it",
    ),
    Mutant(
        "cap-claimed-runs",
        "A claimed run holds a slot.",
        SqlFunction("tenantfair_admitted_since", "run.claim_token IS NOT NULL", "false"),
        "claim/test_cap.py::test_debt_is_worked_off_before_anything_is_promoted",
    ),
    Mutant(
        "cap-released-runs",
        "A released run holds its slot while it waits.",
        SqlFunction("tenantfair_admitted_since", "run.wake_at IS NOT NULL", "false"),
        "claim/test_cap.py::test_admitted_row_that_is_not_due_holds_its_slot_too",
    ),
    Mutant(
        "count-is-fresh",
        "The admitted runs are counted in a snapshot taken after the partition is locked.",
        SqlFunction(
            "tenantfair_admitted_since",
            "run.scope_key = p_scope",
            """
            run.scope_key = p_scope AND pg_visible_in_snapshot(
                run.xmin::text::xid8, (current_setting('tenantfair.claim')::json ->> 0)::pg_snapshot
            )
            """,
            times=2,
        ),
        "claim/test_races.py::test_a_run_admitted_just_before_the_partition_is_locked_is_counted",
    ),
    Mutant(
        "count-under-lock",
        "A visit holds the lock on its partition.",
        SqlFunction("tenantfair_read_ring", "FOR NO KEY UPDATE SKIP LOCKED", ""),
        "claim/test_races.py::test_the_partition_is_locked_before_its_runs_are_counted",
    ),
    Mutant(
        "policy-lock",
        "A claim locks the policy row.",
        SqlFunction("tenantfair_lock_policy", "FOR NO KEY UPDATE SKIP LOCKED", ""),
        "claim/test_races.py::test_the_policy_cannot_change_while_a_claim_uses_it",
    ),
    Mutant(
        "read-committed",
        "A claim refuses an isolation level in which its count would be stale.",
        SqlFunction(
            "tenantfair_lock_policy", "current_setting('transaction_isolation') <> 'read committed'", "false"
        ),
        "claim/test_arguments.py::test_only_read_committed_may_claim",
    ),
    Mutant(
        "one-engine",
        "The claim runs only in the mode tenant_fair.",
        SqlFunction(
            "tenantfair_lock_policy",
            "policy.admission_mode = 'tenant_fair' AND policy.max_active IS NOT NULL",
            "policy.max_active IS NOT NULL",
        ),
        "claim/test_arguments.py::test_policy_that_is_not_ready",
    ),
    Mutant(
        "fifo-order",
        "Queued runs start in the order of their due times.",
        SqlFunction(
            "tenantfair_queue_head",
            "head.priority DESC, head.wake_at, head.id",
            "head.priority DESC, head.id",
        ),
        "claim/test_cap.py::test_queue_is_promoted_by_due_time_then_id",
    ),
    Mutant(
        "fifo-prefix",
        "A locked run at the head of the queue is not bypassed.",
        SqlFunction("tenantfair_make_picks", "v_run.partition = ANY (v_blocked)", "false"),
        "claim/test_cap.py::test_locked_head_is_never_bypassed",
    ),
    Mutant(
        "fifo-due",
        "A run does not start before it is due.",
        SqlFunction("tenantfair_queue_head", "run.wake_at <= p_request.now", "run.wake_at IS NOT NULL"),
        "claim/test_engines.py::test_due_and_expired_are_claimed_and_nothing_else",
    ),
    Mutant(
        "recheck-changed",
        "A run that changed between the read and the lock is not granted.",
        SqlFunction(
            "tenantfair_make_picks",
            "IF v_run.locked IS DISTINCT FROM v_run.version",
            "v_run.version := v_run.locked; IF v_run.locked IS NULL",
        ),
        "claim/test_cap.py::test_head_that_moves_back_under_the_visit_is_stale",
    ),
    Mutant(
        "recheck-renewed",
        "An expired claim that was renewed between the read and the lock is not taken over.",
        SqlFunction(
            "tenantfair_make_picks",
            "IF v_run.locked IS DISTINCT FROM v_run.version",
            """
            IF v_run.work_class = 'expired' THEN v_run.version := v_run.locked; END IF;
            IF v_run.locked IS NULL OR v_run.locked <> v_run.version
            """,
        ),
        "claim/test_visits.py::test_expired_claim_that_is_renewed_under_the_visit_stays_with_its_holder",
    ),
    Mutant(
        "lease-length",
        "A claim is not taken over until its lease has ended.",
        SqlFunction(
            "tenantfair_restartable",
            "run.claimed_at < p_expired_before",
            "run.claimed_at <= p_expired_before",
        ),
        "claim/test_classes.py::test_lease_ends_one_microsecond_after_its_length",
    ),
    Mutant(
        "new-token",
        "A takeover replaces the claim token.",
        SqlFunction(
            "tenantfair_lease_picks",
            "claim_token = CASE",
            "claim_token = CASE WHEN pick.work_class = 'expired' AND NOT pick.is_poison THEN run.claim_token",
        ),
        "claim/test_engines.py::test_steal_replaces_the_token",
    ),
    Mutant(
        "poison-admitted",
        "A run starts at most max_attempts times without an outcome.",
        SqlFunction(
            "tenantfair_tenant_candidates",
            "run.claim_attempts >= p_request.max_attempts",
            "run.claim_attempts > p_request.max_attempts",
        ),
        "claim/test_classes.py::test_run_is_started_exactly_max_attempts_times",
    ),
    Mutant(
        "poison-queued",
        "A queued run that has used up its attempts is poisoned.",
        SqlFunction("tenantfair_queue_head", "head.claim_attempts >= p_request.max_attempts", "false"),
        "claim/test_classes.py::test_queued_row_at_the_threshold_is_poisoned",
    ),
    Mutant(
        "poison-attempts",
        "Each start counts as an attempt.",
        SqlFunction(
            "tenantfair_lease_picks",
            "run.claim_attempts + (NOT pick.is_poison)::integer",
            "greatest(run.claim_attempts, 1)",
        ),
        "claim/test_cap.py::test_promotion_marks_with_now_and_later_claims_keep_the_mark",
    ),
    Mutant(
        "poison-first",
        "Among admitted runs, poison is served before older work.",
        SqlFunction("tenantfair_tenant_candidates", "is_poison AND work_class <> 'queued_ready' DESC,", ""),
        "claim/test_model.py::test_claims_on_random_states_are_those_of_the_model",
    ),
    Mutant(
        "class-admitted-first",
        "Admitted runs start before queued ones.",
        SqlFunction(
            "tenantfair_tenant_candidates",
            "DESC, work_class = 'queued_ready',",
            "DESC, work_class <> 'queued_ready',",
        ),
        "claim/test_visits.py::test_admitted_rows_come_before_the_queue",
    ),
    Mutant(
        "class-heads",
        "Expired claims do not starve ready runs: the head of each class comes first.",
        SqlFunction("tenantfair_tenant_candidates", "p_request.demand > 1", "p_request.demand < 1"),
        "claim/test_classes.py::test_queued_head_is_served_beside_much_expired_work",
    ),
    Mutant(
        "class-preference",
        "A demand of one serves the preferred class.",
        SqlFunction("tenantfair_tenant_candidates", "p_request.demand = 1", "p_request.demand = 0"),
        "claim/test_classes.py::test_demand_one_honours_the_preference_and_else_age",
    ),
    Mutant(
        "epoch",
        "A grant of any size raises its tenant's epoch by one.",
        SqlFunction(
            "tenantfair_lease_picks",
            "part.admission_epoch + 1",
            "part.admission_epoch + cardinality(p_picked.picks)",
        ),
        "claim/test_trace.py::test_grant_of_any_size_is_one_step_of_the_epoch",
    ),
)
