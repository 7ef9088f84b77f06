"""Runs a worker as the main job of its process, and ends or replaces the process afterwards."""

from __future__ import annotations

import math
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from tenantfair.exceptions import ConfigurationError
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, Worker
from tenantfair.worker.isolated.launcher import Launcher
from tenantfair.worker.process import thawing
from tenantfair.worker.process.exit import (
    BEQUEST,
    Replacer,
    abort_if_frozen,
    cancel_abort,
    command_line,
    exit_now,
    limit_exit,
    own_environment,
    take_over,
)
from tenantfair.worker.process.signals import hold_signals
from tenantfair.worker.process.supervisor import OVERLAP_SECONDS, Supervisor, SupervisorLink

_SWITCH_SECONDS: Final = 0.001
# Tells a child or a successor when the command started, so that a batch does not fire later ticks.
_BEGAN_AT: Final = "TENANTFAIR_BEGAN_AT"


class WorkerProcess:
    """The process in which `tenantfair_worker` runs a worker.

    A supervisor's child is replaced by the supervisor. A process that was started for the command replaces
    itself. If that has to wait for long tasks, it starts a successor as its child, and goes on as the
    supervisor of that. A process that calls the command with `call_command()` is never replaced.
    """

    def __init__(self) -> None:
        self.link = SupervisorLink.inherited()
        self.began_at = float(os.environ.pop(_BEGAN_AT, "") or time.monotonic())
        self._replacer: Replacer | None = None
        self._worker: Worker | None = None
        # What the worker that this process has replaced has left to supervise.
        self.bequest = os.environ.pop(BEQUEST, None)
        self._environment = own_environment()
        self._make_supervisor: Callable[[int | None], Supervisor] | None = None
        self._supervisor: Supervisor | None = None
        self._retiring_since = math.inf

    @property
    def inheritance(self) -> dict[str, str]:
        """The environment variables for the processes that go on with this command."""
        return {_BEGAN_AT: repr(self.began_at)}

    @property
    def is_replaceable(self) -> bool:
        """Whether the process may be ended in order to stop a task."""
        return self.link is not None or self._replacer is not None

    @property
    def was_stopped(self) -> bool:
        """Whether the worker has drained with a deadline, as it does after a signal."""
        return self._worker is not None and self._worker.drain_deadline is not None

    @property
    def exit_deadline(self) -> float:
        """When the process must be gone: at the end of the drain, or else a drain timeout from now."""
        if (worker := self._worker) is None:
            return time.monotonic()
        return worker.drain_deadline or time.monotonic() + worker.config.drain_timeout

    def allow_replacing(
        self, max_tasks: int | None, make_supervisor: Callable[[int | None], Supervisor]
    ) -> int | None:
        """Let the process replace itself, and return what its predecessors have left of `max_tasks`.

        `make_supervisor(tasks_left)` returns the supervisor of a successor.
        """
        self._make_supervisor = make_supervisor
        tasks_left = take_over(max_tasks)
        if note := thawing.take_note():
            if note.is_asked_to_stop or note.tasks_left == 0:
                exit_now(EXIT_UNDRAINED)
            tasks_left = note.tasks_left
        self._replacer = Replacer(self.inheritance)
        return tasks_left

    def run(self, worker: Worker) -> int:
        """Run `worker` and return its exit code."""
        # With many CPU-bound tasks, a service thread waits this long for the GIL behind each of them.
        sys.setswitchinterval(min(sys.getswitchinterval(), _SWITCH_SECONDS))
        self._worker = worker
        worker.on_drain = abort_if_frozen
        if self._replacer is not None:
            self._replacer.when_frozen(*worker.counters)
        if self.is_replaceable:
            worker.isolate_with(Launcher(command_line(), self._environment))
        if self.link is not None:
            self.link.attach(worker)
        else:
            worker.while_ending = partial(self._supervise_successor, worker)
        try:
            return worker.run()
        finally:
            if self.was_stopped:
                cancel_abort()
            if self.link is not None:
                self.link.report(worker)

    def leave(self, code: int, write_error: Callable[[str], object]) -> None:
        """Replace or end the process after its worker has returned `code`. Return if it may exit normally."""
        if (worker := self._worker) is not None and code in (EXIT_DRAINED, EXIT_UNDRAINED):
            if self._replacer is not None and (self._bequeath(worker, code) or _needs_successor(worker)):
                if code == EXIT_DRAINED:
                    self._replacer.replace_after_hooks(self.exit_deadline, worker.tasks_left)
                self._replacer.replace(worker.tasks_left)
            if _has_retired(worker):
                exit_now(EXIT_DRAINED, self.link.kill_group_if_orphaned if self.link else None)
        if code == EXIT_DRAINED:
            return
        # Tasks still run in threads that nothing can end. A normal exit would wait for them, or crash.
        if code == EXIT_FORCED:
            message = "Forced to stop; running tasks were cut off."
        elif worker is not None and worker.has_cut_off:
            message = "Not drained in time; the remaining runs were given back."
        else:
            message = "Not drained in time; the remaining runs go on elsewhere when their leases end."
        exit_now(code, lambda: write_error(message))

    def limit_exit(self, code: int) -> None:
        """Keep what tasks have left behind from delaying a normal exit past `exit_deadline`."""
        if self._worker is not None:
            limit_exit(code, self.exit_deadline)

    def _supervise_successor(self, worker: Worker) -> None:
        """Start a successor for a worker that claims no more and does not end soon, and keep it running."""
        if self._supervisor is None:
            if self._make_supervisor is None or not _needs_successor(worker):
                return
            self._retiring_since = min(self._retiring_since, time.monotonic())
            if time.monotonic() - self._retiring_since < OVERLAP_SECONDS:
                return
            self._supervisor = self._make_supervisor(worker.tasks_left)
            worker.stop_serving_metrics()
            with suppress(ConfigurationError):  # another process has taken the port; the tasks must go on
                self._supervisor.serve_metrics()
        self._supervisor.check(worker.stop_requests)

    def _bequeath(self, worker: Worker, code: int) -> bool:
        """Leave the successor to the process that replaces this one; return False if there is none."""
        if self._replacer is None or self._supervisor is None:
            return False
        self._supervisor.check(worker.stop_requests)
        # A signal must not end the next process before it supervises: the successor is running tasks.
        hold_signals()
        self._replacer.bequeath(self._supervisor.bequeath(EXIT_DRAINED if _has_retired(worker) else code))
        return True


def _needs_successor(worker: Worker) -> bool:
    return worker.wants_successor and worker.tasks_left != 0


def _has_retired(worker: Worker) -> bool:
    """Return whether the worker has ended in order to stop the tasks that still run."""
    return worker.has_cut_off and worker.is_retiring
