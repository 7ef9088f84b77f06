"""Mutants of fencing, of the durability of a claim, and of compare-and-set."""

from tests.long.mutants.mutant import Mutant, PythonFunction, SqlFunction, SqlStatement

MUTANTS = (
    Mutant(
        "fence-complete",
        "A completion needs the run's current claim token.",
        SqlStatement("complete_runs", "IS NOT DISTINCT FROM outcome.claim_token", "IS NOT NULL", times=2),
        "runs/attempts/test_fences.py::test_a_lost_fence_has_no_effect[complete-stolen]",
    ),
    Mutant(
        "fence-outcome",
        "Every other outcome needs the run's current claim token.",
        SqlStatement("finish_runs", "= outcome.claim_token", "IS NOT NULL", times=2),
        "runs/attempts/test_fences.py::test_a_lost_fence_has_no_effect[retry-stolen]",
    ),
    Mutant(
        "fence-last-resort",
        "The write that replaces a refused outcome needs the claim token too.",
        SqlStatement("fail_run", "= %(claim_token)s::uuid", "IS NOT NULL", times=2),
        "runs/attempts/test_finishing.py::test_the_last_resort_is_fenced_too",
    ),
    Mutant(
        "fence-checkpoint",
        "A checkpoint needs the run's current claim token.",
        SqlStatement("checkpoint_run", "= %(claim_token)s::uuid", "IS NOT NULL"),
        "runs/attempts/test_fences.py::test_a_lost_fence_has_no_effect[checkpoint-stolen]",
    ),
    Mutant(
        "fence-state",
        "An outcome that saves state needs the current checkpoint number.",
        PythonFunction(
            "tenantfair.runs.attempts.finishing._row",
            "None if state is None else lease.checkpoint_seq",
            "None",
        ),
        "runs/attempts/test_fences.py::test_saved_state_is_fenced_by_its_number_too",
    ),
    Mutant(
        "fence-heartbeat",
        "A heartbeat needs the run's current claim token.",
        SqlStatement("heartbeat_leases", "= held.claim_token", "IS NOT NULL", times=2),
        "runs/attempts/test_fences.py::test_a_lost_fence_has_no_effect[heartbeat-stolen]",
    ),
    Mutant(
        "retry-limit",
        "A run fails once it has used up its retries.",
        SqlStatement("finish_runs", "run.failures >= run.retry_limit", "run.failures > run.retry_limit"),
        "runs/attempts/test_finishing.py::test_a_retry_past_the_limit_fails",
    ),
    Mutant(
        "interruptions-bounded",
        "A run that is interrupted again and again is poisoned in the end.",
        SqlStatement("finish_runs", "THEN 'exhausted'", "THEN 'interrupted'"),
        "runs/attempts/test_finishing.py::test_fifteen_interruptions_in_a_row_poison_a_run_and_its_retry_gets_as_many[5]",
    ),
    Mutant(
        "replacement-wins",
        "An enqueue repeats its transaction's cancel for a run that it has missed.",
        PythonFunction("tenantfair.runs.enqueuing.replacing.makes_way", "cancel.repeat(run.run_id)", "pass"),
        "runs/enqueuing/test_unique_keys.py::test_of_two_overlapping_replacements_the_later_one_remains[task-False]",
    ),
    Mutant(
        "crash-counts",
        "A crash keeps its start counted, so that the run is poisoned in the end.",
        SqlStatement("finish_runs", "held.step IN ('released', 'crashed')", "held.step = 'released'"),
        "runs/attempts/test_isolating.py::test_a_crash_keeps_the_start_frees_the_slot_and_leads_to_poison",
    ),
    Mutant(
        "mark-renewed",
        "A run that ends normally does not clear a mark that was renewed since its claim.",
        SqlStatement(
            "clear_mark", "<= to_jsonb(%(claimed_at)s::float8)", "<> to_jsonb(%(claimed_at)s::float8)"
        ),
        "runs/attempts/test_isolating.py::test_a_mark_that_was_renewed_since_the_claim_stays",
    ),
    Mutant(
        "early-signal",
        "A run does not wait for a signal that it already has.",
        SqlStatement("finish_runs", "jsonb_array_length(run.pending_signals) > outcome.consumed", "false"),
        "runs/attempts/test_finishing.py::test_a_wait_with_a_signal_left_is_queued_at_once",
    ),
    Mutant(
        "confirm-waits",
        "A claim that committed without waiting is confirmed before its leases are returned.",
        PythonFunction("tenantfair.claim.claiming._claim_once", "was_contended(answer)", "False"),
        "claim/test_commits.py::test_leases_whose_wait_for_the_disk_failed_are_handed_to_nobody",
    ),
    Mutant(
        "confirm-lost",
        "A claim that the database has lost returns no lease.",
        PythonFunction("tenantfair.claim.claiming.confirmed", "if is_stored else", "if True else"),
        "claim/test_commits.py::test_a_claim_is_confirmed_only_while_the_database_has_it",
    ),
    Mutant(
        "confirm-flushes",
        "The confirmation writes, so that its commit waits for the disk.",
        SqlStatement("confirm_claim", "LIMIT 1 FOR KEY SHARE", "LIMIT 1"),
        "claim/test_commits.py::test_the_confirmation_locks_a_row_so_that_its_commit_has_to_wait",
    ),
    Mutant(
        "answer-budget",
        "A claim's answer fits into the socket's buffer, so that a silent worker keeps no lock.",
        SqlStatement("claim", "THEN payloads.args END", "THEN payloads.args ELSE (run).args::text END"),
        "claim/test_large_answers.py::test_the_answer_to_a_workers_largest_claim_fits_into_a_socket_buffer",
    ),
    Mutant(
        "pause-during-wait",
        "A run that is enqueued after the pause of its task does not start, although the claim began before both.",
        SqlStatement("claim", "claimed.eligible_at > at.began OR", ""),
        "claim/test_clock.py::test_a_run_that_follows_a_pause_of_its_task_during_the_wait_does_not_start",
    ),
    Mutant(
        "mark-during-wait",
        "A run that is given back after its tenant was marked is isolated, although the claim began before both.",
        SqlStatement("claim", "claimed.eligible_at <= at.began", "true"),
        "claim/test_clock.py::test_a_run_that_is_given_back_during_the_wait_has_the_new_mark_of_its_tenant",
    ),
    Mutant(
        "payloads-fenced",
        "A lease that has ended before its payloads are read is dropped.",
        SqlStatement("claimed_payloads", "AND run.claim_token IS NOT DISTINCT FROM lease.claim_token", ""),
        "claim/test_large_answers.py::test_a_run_that_is_cancelled_before_its_payloads_are_read_does_not_start_and_frees_its_key",
    ),
    Mutant(
        "cas-policy",
        "A write to the policy with a stale version changes nothing.",
        PythonFunction(
            "tenantfair.policy.domain._write_policy", "policy.filter(policy_version=expected)", "policy"
        ),
        "policy/test_domain.py::test_put_default_with_another_version_changes_nothing",
    ),
    Mutant(
        "cas-override",
        "A write to an override with a stale version changes nothing.",
        PythonFunction(
            "tenantfair.policy.tenants._write_override",
            "partition.filter(partition_version=expected)",
            "partition",
        ),
        "policy/test_tenants.py::test_a_stale_reset_changes_nothing",
    ),
    Mutant(
        "cas-new-override",
        "A write that expects no override does not replace one.",
        SqlStatement("put_override", "existing.partition_version = %(expected)s::bigint", "true"),
        "policy/test_tenants.py::test_a_stale_override_changes_nothing",
    ),
    Mutant(
        "cas-options",
        "A write to a tenant's options with a stale version changes nothing.",
        PythonFunction(
            "tenantfair.policy.tenants._lock_and_update", "expected != tenant.partition_version", "False"
        ),
        "policy/test_tenants.py::test_every_write_is_compare_and_set_and_is_no_change_of_a_cap",
    ),
    Mutant(
        "quota-own-runs",
        "A backlog includes the runs of the transaction that enqueues.",
        SqlFunction("tenantfair_backlogs", "+ tenantfair_own_delta(scope)", ""),
        "runs/enqueuing/test_backlog.py::test_a_transaction_that_can_take_no_more_marks_still_counts_its_own_runs",
    ),
    Mutant(
        "quota-running-total",
        "The check of a quota reads no more in a long transaction.",
        SqlFunction("tenantfair_own_delta", "IF v_newest IS NOT NULL THEN", "IF false THEN"),
        "runs/enqueuing/test_backlog.py::test_the_check_reads_no_more_in_a_long_transaction[one tenant]",
    ),
    Mutant(
        "expiry-token",
        "A run that is claimed too late uses no token.",
        SqlFunction("tenantfair_make_picks", "IF v_run.is_late THEN", "IF false THEN"),
        "runs/upkeep/test_expiring.py::test_a_claim_that_comes_before_the_sweep_spends_no_token_and_is_certified[acme]",
    ),
    Mutant(
        "debounce-during-call",
        "A debounced enqueue that commits during the call gives one more call.",
        SqlFunction("tenantfair_absorb", "given.debounce_key IS NOT NULL OR", "false OR"),
        "runs/enqueuing/test_debounce.py::test_enqueues_during_the_call_wait_as_one_record_and_give_one_more_call[Completed]",
    ),
    Mutant(
        "prune-for-one-tenant",
        "While a tenant is current, prune() does not delete the runs of all.",
        PythonFunction("tenantfair.runs.upkeep.pruning.prune", "scope_of(tenant_id) is not None", "False"),
        "runs/upkeep/test_pruning.py::test_while_a_tenant_is_current_it_prunes_only_when_told_to_cover_all",
    ),
    Mutant(
        "unnamed-thread-key",
        "A thread that has named no schema gets no cache key.",
        PythonFunction("tenantfair.db.tenant_schemas._Unnamed.__str__", "self.refuse()", "pass"),
        "db/test_tenant_schemas.py::test_the_name_of_no_schema_becomes_no_key_and_no_path[percent]",
    ),
    Mutant(
        "sign-up-rolled-back",
        "A sign-up that is rolled back leaves no row on one of many databases.",
        PythonFunction(
            "tenantfair.policy.new_tenants.create_apart", "is_one_of_many(database.alias)", "False"
        ),
        "policy/test_new_tenants.py::test_a_sign_up_that_is_rolled_back_does_not_choose_the_database[options]",
    ),
    Mutant(
        "handovers-need-columns",
        "Only a role that may read the runs' serial keys sees those of the handovers.",
        SqlFunction("tenantfair_handovers", "tenantfair_caller_reads('serial_key'::text)", "true"),
        "sql/test_owner_rights.py::test_a_role_sees_tenants_and_serial_keys_only_if_it_may_read_those_columns[scope_key]",
    ),
    Mutant(
        "former-task-path",
        "A selection by task finds the runs under a former path.",
        PythonFunction("tenantfair.core.task_paths.paths_of", "present_path(each) == present", "False"),
        "test_renamed_tasks.py::test_a_reminder_under_the_former_path_is_replaced_by_its_key",
    ),
    Mutant(
        "quota-debounced",
        "Debounced runs of open transactions count in a quota.",
        PythonFunction(
            "tenantfair.runs.enqueuing.unique_keys._insert_all", "mark(database, new,", "mark(database, [],"
        ),
        "runs/enqueuing/test_backlog_races.py::test_an_open_transaction_holds_room_until_it_rolls_back[debounced]",
    ),
    Mutant(
        "quota-small-mark",
        "A small mark of several runs shows that the tenant has marks.",
        SqlFunction("tenantfair_mark_backlog", "WHEN v_mark > 1 THEN", "WHEN false THEN"),
        "runs/enqueuing/test_backlog_races.py::test_a_first_mark_of_several_runs_is_seen_under_a_large_quota",
    ),
)
