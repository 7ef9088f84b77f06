"""Mutants of the heartbeat, of the isolation between tasks, of outages, and of the threads that databases share."""

from tests.long.mutants.mutant import Mutant, PythonFunction, SqlFunction, SqlStatement

MUTANTS = (
    Mutant(
        "content-types-by-schema",
        "With django-tenants, a task gets the content types of its own schema.",
        PythonFunction(
            "tenantfair.db.content_types._get_cache",
            "by_schema = by_connection[connection] = {schema: {}}",
            "by_schema = {schema: cache}",
        ),
        "db/test_content_types.py::test_each_schema_gets_its_own_ids_and_asks_for_them_once",
    ),
    Mutant(
        "heartbeat-renews",
        "A heartbeat extends the lease.",
        SqlStatement("heartbeat_leases", "greatest(run.claimed_at, clock_timestamp())", "run.claimed_at"),
        "worker/services/test_heartbeat.py::test_every_lease_held_is_renewed_and_no_other",
    ),
    Mutant(
        "heartbeat-loss",
        "A heartbeat that finds a lease lost tells the task.",
        PythonFunction("tenantfair.worker.lost_leases.mark", "filter(context.leases.lose, lost)", "lost"),
        "worker/services/test_heartbeat.py::test_a_lost_lease_is_marked_once_and_renewed_no_more",
    ),
    Mutant(
        "cancel-grace",
        "Only a cancelled run gets the grace, and not one that starts again elsewhere.",
        PythonFunction("tenantfair.worker.lost_leases.mark", "held.lease.run_id not in others", "True"),
        "worker/test_lost_leases.py::test_there_is_no_grace_for_a_run_that_starts_again",
    ),
    Mutant(
        "place-in-cap",
        "A cancelled task counts in its tenant's cap until it has stopped.",
        SqlFunction(
            "tenantfair_admitted_since",
            "tenantfair_place WHERE scope_key = p_scope",
            "tenantfair_place WHERE false",
        ),
        "runs/successors/test_places.py::test_a_cancelled_task_keeps_its_slot_until_it_has_stopped[tenant]",
    ),
    Mutant(
        "place-in-share",
        "Cancelled tasks do not fill the reserve.",
        SqlFunction(
            "tenantfair_live_claims",
            "tenantfair_place WHERE scope_key = p_scope",
            "tenantfair_place WHERE false",
        ),
        "runs/successors/test_places.py::test_cancelling_wins_no_reserved_thread",
    ),
    Mutant(
        "progress-sweep",
        "A sweep deletes the progress of an attempt whose run was taken over.",
        SqlStatement("progress_sweep", "run.claim_token IS NOT DISTINCT FROM progress.claim_token", "true"),
        "worker/test_progress.py::test_a_sweep_deletes_the_rows_of_ended_attempts_and_waits_for_no_lock",
    ),
    Mutant(
        "outage-renews",
        "A lease that expired during an outage is not taken over at its end.",
        PythonFunction(
            "tenantfair.worker.connections.availability.Availability._recover",
            "seconds >= lease_seconds / 2",
            "False",
        ),
        "worker/test_recovery.py::test_after_a_long_outage_only_leases_that_had_expired_before_it_are_taken_over[True]",
    ),
    Mutant(
        "outage-spares-once",
        "Workers that start often spare a dead worker's lease only once.",
        SqlStatement("spare_leases", "greatest(leases_spared_up_to, ", "greatest("),
        "runs/attempts/test_outages.py::test_a_lease_is_spared_once_however_often_workers_start[70]",
    ),
    Mutant(
        "newest-limits",
        "An old process that starts again leaves newer limits alone.",
        PythonFunction("tenantfair.worker.settings_sync.Limits.write", "found == 'superseded'", "False"),
        "worker/test_settings_sync.py::test_a_cap_set_at_run_time_survives_the_restarts_of_both_versions",
    ),
    Mutant(
        "isolate-session",
        "A task gets a database session in the state of a new one.",
        PythonFunction(
            "tenantfair.execution.connections.reuse._reset",
            "_send(session, _reset_command(origin.time_zone))",
            "pass",
        ),
        "execution/test_thread_state.py::TestConnections::test_a_session_is_in_the_state_of_a_new_one[sync-globex-for ever]",
    ),
    Mutant(
        "isolate-transaction",
        "A task that leaves a transaction open has failed.",
        PythonFunction(
            "tenantfair.execution.connections.transactions.OpenTransactions.roll_back_new",
            "return lost",
            "return []",
        ),
        "execution/test_thread_state.py::TestConnections::test_a_transaction_left_open_is_a_failed_attempt_that_says_why[sync-atomic-never]",
    ),
    Mutant(
        "isolate-thread",
        "A thread that holds one tenant's thread-locals serves no other tenant.",
        PythonFunction(
            "tenantfair.execution.thread_state.ThreadLocalWatch.is_clean",
            "self._sentinel is not None and self._usage() == self._clean",
            "True",
        ),
        "execution/test_thread_state.py::TestThreads::test_thread_locals_do_not_cross_tenants",
    ),
    Mutant(
        "isolate-tenant",
        "A task runs as the tenant of its run.",
        PythonFunction(
            "tenantfair.execution.rules:Execution.outcome",
            "set_run_tenant(tenant_id)",
            "set_run_tenant(None)",
        ),
        "execution/test_execute.py::TestCalling::test_the_tenant_of_the_run_is_current_in_the_task",
    ),
    Mutant(
        "isolate-context",
        "A task does not see its caller's context variables.",
        PythonFunction(
            "tenantfair.execution.execute:Steps.before",
            "return self.context.run(next, self._course)",
            "self.context = __import__('contextvars').copy_context(); return self.context.run(next, self._course)",
        ),
        "execution/test_execute.py::TestCalling::test_the_tenant_of_the_caller_does_not_reach_the_task",
    ),
    Mutant(
        "outage-excused",
        "A task that fails because of an outage loses no attempt.",
        PythonFunction(
            "tenantfair.worker.connections.availability.Availability.excuses",
            "self._task_session_is_stale()",
            "False",
        ),
        "worker/connections/test_availability.py::test_a_session_that_is_read_only_from_an_outage_that_the_worker_missed_costs_nothing",
    ),
    Mutant(
        "outage-evidence",
        "A task that provokes the error of an outage on a healthy database is not excused.",
        PythonFunction(
            "tenantfair.worker.connections.availability.Availability.excuses",
            "self._is_down(disk_full)",
            "True",
        ),
        "worker/connections/test_availability.py::test_a_task_that_fails_on_a_writable_database_fails_as_usual[BEGIN READ ONLY]",
    ),
    Mutant(
        "outage-limit",
        "A run is excused a bounded number of times.",
        PythonFunction(
            "tenantfair.worker.connections.availability.Availability.excuses",
            "self._excuses[lease.run_id] += 1",
            "pass",
        ),
        "worker/connections/test_availability.py::test_a_run_that_meets_an_outage_at_every_start_is_excused_ten_times",
    ),
    Mutant(
        "outage-leases-first",
        "After an outage, a worker renews its leases before it claims.",
        PythonFunction(
            "tenantfair.worker.connections.availability.Availability.allows_claims",
            "HEARTBEAT not in self._failing",
            "True",
        ),
        "worker/connections/test_availability.py::test_after_an_outage_leases_are_renewed_before_anything_is_claimed",
    ),
    Mutant(
        "threads-in-turn",
        "Freed threads go to the database that has waited longest.",
        PythonFunction(
            "tenantfair.worker.thread_pool.ThreadPool._serve_line", "self._line.popleft()", "self._line.pop()"
        ),
        "worker/test_thread_pool.py::test_busy_databases_get_equal_starts_whichever_asks_first[1]",
    ),
    Mutant(
        "threads-lapse",
        "A claim that hangs keeps no thread from other databases.",
        PythonFunction("tenantfair.worker.thread_pool.ThreadShare.reserve", "pool._drop_lapsed()", "pass"),
        "worker/test_thread_pool.py::test_a_claim_that_hangs_loses_its_threads_and_its_late_grant_gets_only_free_ones",
    ),
    Mutant(
        "threads-late-grant",
        "A late grant starts no more tasks than there are free threads.",
        PythonFunction(
            "tenantfair.worker.thread_pool.ThreadShare.take", "min(count, pool._unreserved())", "count"
        ),
        "worker/test_thread_pool.py::test_a_late_grant_for_the_reserve_gets_only_free_threads",
    ),
    Mutant(
        "ahead-overdue",
        "A lease that has waited too long for a thread does not start.",
        PythonFunction(
            "tenantfair.worker.claim_ahead.ClaimAhead.take_next",
            "self._longest_wait() <= LONGEST_WAIT_SECONDS",
            "True",
        ),
        "worker/test_claim_ahead.py::TestRule::test_an_overdue_lease_does_not_start_although_a_thread_is_free",
    ),
    Mutant(
        "ahead-turns",
        "A tenant whose lease was given back gets a turn before more is claimed ahead.",
        PythonFunction("tenantfair.worker.claim_ahead.ClaimAhead.note_run", "self._owes_turns", "False"),
        "worker/test_claim_ahead.py::TestRule::test_tenants_that_have_lost_a_turn_get_one_before_more_is_claimed_ahead[a lap]",
    ),
    Mutant(
        "refusals-awaited",
        "A task that a full server refuses waits, and repeats nothing.",
        PythonFunction(
            "tenantfair.execution.connections.waiting.until_connected",
            "not sqlstates.is_refusal(error)",
            "True",
        ),
        "execution/test_waiting.py::test_a_cancel_or_the_end_of_a_drain_stops_it[False-while busy]",
    ),
    Mutant(
        "waiting-target",
        "A task that waits for a connection does not get the database that another has chosen meanwhile.",
        PythonFunction(
            "tenantfair.execution.connections.task.TaskSessions._wait_for",
            "reuse.target_of(connection) != target",
            "False",
        ),
        "execution/test_waiting.py::test_a_waiting_task_does_not_get_the_database_that_another_has_chosen",
    ),
    Mutant(
        "session-kept",
        "A coroutine keeps a session that it has changed.",
        PythonFunction("tenantfair.db.wrapper.may_change_session", "not _PLAIN.match(sql)", "False"),
        "db/test_wrapper.py::test_any_other_statement_may_change_it",
    ),
    Mutant(
        "reserve-late-loans",
        "Loans that arrive after their reservation has lapsed leave the reserve free.",
        PythonFunction("tenantfair.worker.thread_pool.ThreadShare.take", "not mine", "False"),
        "worker/test_thread_pool.py::test_late_loans_get_no_thread_of_the_reserve",
    ),
    Mutant(
        "reserve-ahead",
        "A lease that was claimed ahead gets no thread of the reserve.",
        PythonFunction("tenantfair.worker.thread_pool.ThreadShare.take", "if is_ahead or", "if"),
        "worker/test_claim_ahead.py::TestWorker::test_no_waiting_lease_gets_a_thread_of_the_reserve",
    ),
    Mutant(
        "reserve-line",
        "A database that the reserve holds back competes for the next thread that may be lent.",
        PythonFunction("tenantfair.worker.thread_pool.ThreadShare.release", "self.wants_loan", "False"),
        "worker/test_thread_pool.py::test_borrowers_on_two_databases_divide_the_threads_beyond_the_reserve",
    ),
    Mutant(
        "hesitation-bound",
        "A stream of notifications does not put a hesitating worker's poll off.",
        PythonFunction(
            "tenantfair.worker.polling.PollSchedule.note_notification", "min(self.again_at,", "min(math.inf,"
        ),
        "worker/services/test_racing.py::test_further_notifications_do_not_put_the_poll_off",
    ),
    Mutant(
        "hesitation-reserve",
        "A worker does not hesitate because its reserve has held a run back.",
        PythonFunction(
            "tenantfair.worker.services.dispatcher.Dispatcher._claim", "or threads.wants_loan", ""
        ),
        "worker/services/test_racing.py::test_runs_that_are_held_back_are_no_lost_race[reserve]",
    ),
    Mutant(
        "batch-all-databases",
        "A batch looks at every database again after its last task.",
        PythonFunction(
            "tenantfair.worker.databases.Databases.stop_if_all_idle", "self.pool.last_start", "-math.inf"
        ),
        "worker/test_databases.py::test_a_batch_ends_only_when_no_task_has_left_work_on_another_database",
    ),
    Mutant(
        "reserve-process-full",
        "A lender keeps its last thread while the reserve's process has a run.",
        PythonFunction(
            "tenantfair.worker.databases.Databases._tell_lenders", "state.threads.is_idle", "True"
        ),
        "claim/shares/test_rules.py::test_a_quiet_tenant_starts_at_once[full_reserve_process]",
    ),
    Mutant(
        "reserve-process-token",
        "The reserve's process leaves a token to a lender with a free thread.",
        PythonFunction(
            "tenantfair.worker.services.dispatcher.Dispatcher._announce_token",
            "self._threads.can_lend",
            "False",
        ),
        "claim/shares/test_rules.py::test_a_tenants_imports_cost_it_no_turn_at_a_rate[reserve_process]",
    ),
    Mutant(
        "celery-begins-once",
        "A Celery task without acks_late does not begin twice.",
        PythonFunction("tenantfair.contrib.celery.starts.note_first", "not _needs_mark(task)", "True"),
        "contrib/celery/test_starts.py::test_a_task_that_has_begun_fails_until_an_operator_retries_it",
    ),
    Mutant(
        "celery-is-awaited",
        "No end of a worker cuts off a task that cannot start again.",
        PythonFunction(
            "tenantfair.worker.services.timeouts.Timeouts.to_finish", "held not in stuck", "False"
        ),
        "contrib/celery/test_starts.py::test_a_drain_timeout_spares_a_task_that_cannot_start_again",
    ),
    Mutant(
        "pacing-longest-wait",
        "No job waits for a thread for longer than the manual says.",
        PythonFunction(
            "tenantfair.worker.pacing.wait_for_thread", "claimed_at + LONGEST_WAIT_SECONDS", "math.inf"
        ),
        "worker/test_pacing.py::test_how_long_the_next_job_waits",
    ),
    Mutant(
        "pacing-urgent",
        "A stop, a drain and a quiet tenant's outcome wait for no batch.",
        PythonFunction("tenantfair.worker.pacing.wait_for_batch", "is_urgent or outcomes", "outcomes"),
        "worker/test_pacing.py::test_how_long_outcomes_wait_for_a_fuller_batch",
    ),
)
