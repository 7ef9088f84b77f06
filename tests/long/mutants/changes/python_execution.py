"""From a lease to its outcome: finding the task, calling it, its context."""

from tests.long.mutants.mutant import Mutant

MUTANTS = (
    Mutant(
        name="execute-ends-with-a-lost-checkpoint",
        file="execution/execute.py",
        old="            return replace(ended.outcome, lease=self.attempt.lease)\n",
        new="            return ended.outcome\n",
        breaks="an attempt that ends in a block it has saved in keeps its own fence",
        killed_by=(
            "execution/test_execute.py::TestCheckpoints::test_an_attempt_that_ends_in_a_block_keeps_its_fence_and_loses_the_blocks_checkpoint",
        ),
    ),
    Mutant(
        name="execute-calls-a-lost-run",
        file="execution/execute.py",
        old="            return Released(self.attempt.lease, started=False)\n",
        new="            pass\n",
        breaks="a run known to be lost is not called",
        killed_by=("execution/test_execute.py::TestSignals::test_a_run_known_to_be_lost_is_not_called",),
    ),
    Mutant(
        name="execute-any-module",
        file="execution/resolve.py",
        old="if allowed is not None and not any(",
        new="if allowed is None and not any(",
        breaks="TASK_MODULES is the list of what may be imported",
        killed_by=(
            "execution/test_execute.py::TestUnrunnable::test_only_modules_within_task_modules_are_imported",
        ),
    ),
    Mutant(
        name="execute-modules-by-prefix",
        file="execution/resolve.py",
        old='module_name.startswith(f"{prefix}.")',
        new="module_name.startswith(prefix)",
        breaks="a module of a similar name is not within TASK_MODULES",
        killed_by=(
            "execution/test_execute.py::TestUnrunnable::test_only_modules_within_task_modules_are_imported",
        ),
    ),
    Mutant(
        name="execute-import-ends-the-worker",
        file="execution/resolve.py",
        old="    except BaseException as error:  # a module's body may raise anything\n",
        new="    except ImportError as error:\n",
        breaks="a task that cannot be imported is abandoned, whatever the import raised",
        killed_by=(
            "execution/test_execute.py::TestUnrunnable::test_a_module_that_cannot_be_imported_abandons_the_run",
        ),
    ),
    Mutant(
        name="execute-anything-callable",
        file="execution/resolve.py",
        old="    if not isinstance(found, Task):\n",
        new="    if not callable(found) and not isinstance(found, Task):\n",
        breaks="only a Task object is run",
        killed_by=(
            "execution/test_execute.py::TestUnrunnable::test_a_path_that_names_no_task_abandons_the_run",
        ),
    ),
    Mutant(
        name="execute-unknown-task-fails-the-run",
        file="execution/execute.py",
        old="        return Abandoned(lease, error.reason)\n",
        new="        return Failed(lease, payloads.error_record(error))\n",
        breaks="a task unknown to this host is abandoned, never failed by it",
        killed_by=(
            "execution/test_execute.py::TestUnrunnable::test_a_path_that_names_no_task_abandons_the_run",
        ),
    ),
    Mutant(
        name="execute-system-exit-ends-the-worker",
        file="execution/execute.py",
        old="        except BaseException as error:  # whatever a task raises is one failed attempt\n",
        new="        except Exception as error:\n",
        breaks="SystemExit and its like are one failed attempt",
        killed_by=(
            "execution/test_execute.py::TestRaising::test_the_error_is_the_tasks_own_whatever_class_it_is",
        ),
    ),
    Mutant(
        name="execute-bad-arguments-are-retried",
        file="execution/execute.py",
        old="        except TypeError as error:\n            return self._fail(error)\n",
        new="        except TypeError as error:\n            return self._retry(error)\n",
        breaks="arguments that do not bind fail the run at once",
        killed_by=(
            "execution/test_execute.py::TestUnrunnable::test_stored_arguments_that_do_not_fit_fail_the_run_without_a_call",
        ),
    ),
    Mutant(
        name="execute-without-its-tenant",
        file="execution/execute.py",
        old="            with _current_tenant(self.attempt.lease):\n",
        new="            with nullcontext():\n",
        breaks="what a task enqueues belongs to its run's tenant (item 106)",
        killed_by=(
            "execution/test_execute.py::TestCalling::test_the_tenant_of_the_run_is_current_in_the_task",
        ),
    ),
    Mutant(
        name="execute-in-the-callers-context",
        file="execution/execute.py",
        old="Context().run(_Execution(task, attempt, worker_id).outcome)",
        new="_Execution(task, attempt, worker_id).outcome()",
        breaks="the tenant of whoever drains does not reach the task (item 106)",
        killed_by=(
            "execution/test_execute.py::TestCalling::test_the_tenant_of_the_caller_does_not_reach_the_task",
        ),
    ),
    Mutant(
        name="execute-result-as-it-is",
        file="execution/execute.py",
        old='            value = payloads.normalize(value, what="result")\n',
        new='            payloads.normalize(value, what="result")\n',
        breaks="a result is what JSON makes of it",
        killed_by=("execution/test_execute.py::TestCalling::test_the_result_is_what_json_makes_of_it",),
    ),
    Mutant(
        name="execute-finished-after-each-failure",
        file="execution/execute.py",
        old="if lease.failures + 1 > lease.retry_limit:",
        new="if lease.failures + 1 >= lease.retry_limit:",
        breaks="task_finished is sent for the last failure only",
        killed_by=(
            "execution/test_execute.py::TestSignals::test_finished_is_sent_for_the_last_failure_only",
        ),
    ),
    Mutant(
        name="execute-lost-run-sends-signals",
        file="execution/execute.py",
        old="        if self.attempt.monitor.lost.is_set():\n            return\n",
        new="",
        breaks="a lost run tells nobody that it has finished",
        killed_by=("execution/test_execute.py::TestSignals::test_a_lost_run_sends_nothing",),
    ),
    Mutant(
        name="context-owner-for-ever",
        file="execution/context.py",
        old="        return not self.running.monitor.lost.is_set()\n",
        new="        return not self.running.monitor.draining.is_set()\n",
        breaks="a task learns that its run is lost",
        killed_by=(
            "execution/test_execute.py::TestContext::test_ownership_and_draining_are_what_the_worker_knows",
        ),
    ),
    Mutant(
        name="context-drain-not-seen",
        file="execution/context.py",
        old="return self.running.monitor.draining.is_set() or self.running.monitor.lost.is_set()",
        new="return self.running.monitor.lost.is_set()",
        breaks="a running task learns that the worker drains",
        killed_by=(
            "execution/test_execute.py::TestContext::test_ownership_and_draining_are_what_the_worker_knows",
        ),
    ),
    Mutant(
        name="context-unseen-signals-are-consumed",
        file="execution/context.py",
        old="        self.taken = 0\n",
        new="        self.taken = len(lease.signals)\n",
        breaks="signals that were never looked at are not taken by a wait",
        killed_by=(
            "execution/test_execute.py::TestContext::test_signals_that_were_looked_at_go_with_the_wait",
            "test_testing.py::TestDrain::test_a_signal_before_the_wait_is_not_lost",
        ),
    ),
    Mutant(
        name="context-checkpoint-with-the-old-fence",
        file="execution/context.py",
        old="self._lease = self.lease._replace(state=stored, checkpoint_seq=sequence)",
        new="self._lease = self.lease._replace(state=stored)",
        breaks="the outcome follows the checkpoints before it",
        killed_by=(
            "execution/test_execute.py::TestCheckpoints::test_the_outcome_follows_the_checkpoints_before_it",
        ),
    ),
    Mutant(
        name="context-rolled-back-checkpoint-counts",
        file="execution/context.py",
        old="            self._find_out()\n",
        new="            pass\n",
        breaks="a checkpoint whose transaction was rolled back does not count (item 119)",
        killed_by=(
            "cases/test_tf_frozen.py::test_after_a_checkpoint_that_was_rolled_back_the_attempt_goes_on_from_the_state_before",
            "execution/test_execute.py::TestCheckpoints::test_a_rolled_back_checkpoint_is_not_saved_and_its_failure_counts",
        ),
    ),
    Mutant(
        name="context-wait-is-caught-by-tasks",
        file="execution/context.py",
        old="class AttemptEnded(BaseException):",
        new="class AttemptEnded(Exception):",
        breaks="a task's own except Exception lets its parting pass",
        killed_by=("execution/test_execute.py::TestContext::test_an_attempt_can_end_without_finishing",),
    ),
    Mutant(
        name="execute-forked-child-looks-well",
        file="execution/execute.py",
        old="os._exit(_exit_status(sys.exception()))",
        new="os._exit(0)",
        breaks="a forked child ends as its interpreter would have",
        killed_by=("cases/test_tf_frozen.py::test_a_forked_child_ends_with_the_task_and_touches_no_session",),
    ),
    Mutant(
        name="testing-retries-by-chance",
        file="testing.py",
        old="runs.finish([_backed_off(outcomes[-1])], using=alias)",
        new="runs.finish([outcomes[-1]], using=alias)",
        breaks="what drain() runs does not depend on chance",
        killed_by=("test_testing.py::TestDrain::test_a_retry_is_never_due_again_by_chance",),
    ),
)
