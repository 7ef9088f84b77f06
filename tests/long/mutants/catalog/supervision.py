"""Mutants of the decisions to replace a worker, to kill it, to end its drain, and to take a lease over."""

from tests.long.mutants.mutant import Mutant, PythonFunction

ENDINGS = "worker/supervision/test_endings.py::test_what_the_end_of_a_worker_means"
KILLS = "worker/supervision/test_kills.py::test_when_a_worker_is_killed"
DRAINS = "worker/test_draining.py::test_what_a_draining_worker_does_next"

MUTANTS = (
    Mutant(
        "exit-by-task",
        "A task that exits does not end the command.",
        PythonFunction(
            "tenantfair.worker.supervision.endings.ending_of",
            "exit_.has_begun and (not exit_.is_finished)",
            "False",
        ),
        f"{ENDINGS}[a task exits with 0]",
    ),
    Mutant(
        "exit-unfit",
        "A worker whose settings do not fit is not replaced.",
        PythonFunction(
            "tenantfair.worker.supervision.endings.ending_of",
            "exit_.wants_successor and code != EXIT_UNFIT",
            "exit_.wants_successor",
        ),
        f"{ENDINGS}[it is used up and unfit]",
    ),
    Mutant(
        "exit-clash",
        "A successor that cannot load does not end the command.",
        PythonFunction(
            "tenantfair.worker.supervision.endings.ending_of", "if exit_.had_predecessor and", "if False and"
        ),
        f"{ENDINGS}[a successor cannot load]",
    ),
    Mutant(
        "kill-seen-stop",
        "A deadline that the worker has seen is no reason to kill it.",
        PythonFunction(
            "tenantfair.worker.supervision.kills.reason_to_kill", "worker.alive_at < stop <", "stop <"
        ),
        f"{KILLS}[a C call begins while another task is stuck]",
    ),
    Mutant(
        "kill-starved",
        "A worker that only lacks a processor is not killed for a deadline.",
        PythonFunction(
            "tenantfair.worker.supervision.kills.reason_to_kill",
            "worker.unhindered_seconds >= _UNHINDERED_SECONDS",
            "True",
        ),
        f"{KILLS}[a limit passes while it lacks a processor]",
    ),
    Mutant(
        "kill-freeze-timeout",
        "FREEZE_TIMEOUT ends every freeze.",
        PythonFunction(
            "tenantfair.worker.supervision.kills.reason_to_kill",
            "worker.silent_seconds > worker.freeze_timeout",
            "worker.unhindered_seconds > worker.freeze_timeout",
        ),
        f"{KILLS}[it lacks a processor for that long]",
    ),
    Mutant(
        "kill-must-finish",
        "A worker is not killed for waiting for a task that cannot start again.",
        PythonFunction(
            "tenantfair.worker.supervision.kills.reason_to_kill", "if worker.must_finish:", "if False:"
        ),
        f"{KILLS}[it waits for a task that may not be cut off]",
    ),
    Mutant(
        "drain-must-finish",
        "A drain does not cut off a task that cannot start again.",
        PythonFunction("tenantfair.worker.draining.next_step", "if drain.must_finish:", "if False:"),
        f"{DRAINS}[one outlasts the drain timeout]",
    ),
    Mutant(
        "drain-healthy",
        "A damaged worker lets its healthy tasks finish.",
        PythonFunction(
            "tenantfair.worker.draining.next_step",
            "drain.is_retiring and drain.are_all_stuck",
            "drain.is_retiring",
        ),
        f"{DRAINS}[a healthy task runs beside a stuck one]",
    ),
    Mutant(
        "drain-outcomes",
        "A drain stores the outcome of a task that it has waited for.",
        PythonFunction("tenantfair.worker.draining.next_step", "drain.now > drain.moved_deadline", "is_late"),
        f"{DRAINS}[it has ended, and its outcome is being stored]",
    ),
    Mutant(
        "takeover-after-pause",
        "After a pause of the machine, a worker takes no lease over at once.",
        PythonFunction("tenantfair.worker.renewals.Renewals.oldest", "min(self._times", "max(self._times"),
        "worker/test_renewals.py::test_after_a_pause_a_worker_starts_new_runs_at_once_and_takes_over_after_four_renewals",
    ),
)
