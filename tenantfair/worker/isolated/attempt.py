"""Follows one isolated attempt from a thread of the worker, and turns the way it ends into an outcome.

At its time limit, or once its run is lost, the task is interrupted. A second later it is killed. The
child does both at the limit by itself too, because another task may keep this thread from the GIL.
"""

from __future__ import annotations

import math
import time
from contextlib import closing, suppress
from multiprocessing.connection import wait
from typing import Final

import psycopg

from tenantfair import metrics
from tenantfair.execution.control import timeout_error
from tenantfair.execution.execute import fail_attempt
from tenantfair.metrics import store
from tenantfair.runs import Abandoned, Crashed, Outcome, Released
from tenantfair.runs.log_facts import run_facts
from tenantfair.runs.progress import Report
from tenantfair.worker.context import Context
from tenantfair.worker.isolated.child import (
    EXIT_TIMED_OUT,
    KILL_SECONDS,
    START_SECONDS,
    Accepted,
    Deadline,
    Ended,
    Order,
    Outage,
    Request,
    Silent,
    Started,
    TimedOut,
    kill_group,
)
from tenantfair.worker.isolated.launcher import Fork
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.process.signals import describe_exit

_CHECK_SECONDS: Final = 0.1
# How long a stopped task gets to report its failure, after its call has ended.
_REPORT_SECONDS: Final = 10.0
# A killed process that waits for a disk can take long to end.
_EXIT_SECONDS: Final = 5.0
_PROCESS_DIED: Final = "tenantfair.exceptions.ProcessDied"


class IsolatedAttempt:
    """One attempt in the child of `fork`."""

    def __init__(self, held: HeldLease, context: Context, fork: Fork) -> None:
        self._held = held
        self._context = context
        self._fork = fork
        self._pid: int | None = None
        self._outcome: Outcome | None = None
        self._requested: set[Request] = set()
        self._deadline = self._kill_at = math.inf
        self._timeout: float | None = None
        self._exit_code: int | None = None
        self._awaited = [fork.child, fork.exit_code]
        self._began_at = self._checked_at = time.monotonic()
        self._launch_by = self._began_at + START_SECONDS
        self.has_timed_out = False

    def run(self) -> Outcome:
        """Wait until the attempt and all that it has started have ended, and return the outcome."""
        self._held.kill_child = self._kill
        with closing(self._fork):
            try:
                with suppress(EOFError, OSError):  # the child has ended
                    self._follow()
            finally:
                self._kill()
            if self._pid is not None and self._fork.exit_code in self._awaited:
                self._read_exit_code(_EXIT_SECONDS)
        if self._exit_code == EXIT_TIMED_OUT and time.monotonic() >= self._deadline:
            self._note_timeout()
        return self._outcome or self._outcome_without_answer()

    def _follow(self) -> None:
        child, control = self._fork.child, self._held.monitor.control
        while self._outcome is None and not control.is_abandoned:
            # Messages come first: this thread may be late, and the task may have ended in time.
            if child in (ready := wait(self._awaited, _CHECK_SECONDS)):
                self._receive(message := child.recv())
                # Reports may come for as long as the task runs, so they must not put its end off.
                if isinstance(message, Report) and not child.poll() and not self._supervise():
                    return
            elif ready:
                # A process that the task has forked can keep the child's connection open.
                if self._read_exit_code(0.0) and not child.poll():
                    return
            elif self._pid is None:
                if not self._may_still_start():
                    return
            elif not self._supervise():
                return

    def _supervise(self) -> bool:
        """Pass the worker's requests on to the child. Return False instead once it is to be killed."""
        if time.monotonic() >= self._kill_at:
            return False
        self._pass_on_requests()
        return True

    def _may_still_start(self) -> bool:
        monitor, launcher = self._held.monitor, self._fork.launcher
        if time.monotonic() > self._launch_by:
            launcher.kill()  # its children go on, and the next attempt starts another
        return launcher.poll() is None and not (monitor.draining.is_set() or monitor.lost.is_set())

    def _read_exit_code(self, seconds: float) -> bool:
        """Wait for the launcher's answer. Return False if there is none, as when the launcher has died."""
        self._awaited.remove(self._fork.exit_code)
        with suppress(EOFError, OSError):
            if self._fork.exit_code.poll(seconds):
                self._exit_code = self._fork.exit_code.recv()
                self._kill_at = -math.inf
                return True
        return False

    def _receive(self, message: object) -> None:
        child, config = self._fork.child, self._context.config
        match message:
            case Accepted():
                self._launch_by = math.inf
            case Started(pid):
                self._pid = pid
                self._fork.close_other_ends()
                if not self._held.monitor.control.is_abandoned:
                    child.send(Order(self._held.lease, config.using, config.worker_id, config.has_several))
            case Deadline(0.0):
                self._deadline = math.inf
                self._kill_at += _REPORT_SECONDS
            case TimedOut():
                self._note_timeout()
            case Deadline(moment, timeout):
                self._deadline, self._timeout = moment, timeout
            case Report():
                self._held.monitor.meter.latest = message
            case Outage(states):
                child.send(self._held.monitor.excuses(ExceptionGroup("", list(map(_driver_error, states)))))
            case Ended(outcome, counters, can_stay):
                self._outcome = outcome
                store.merge(counters)
                if can_stay:
                    self._dismiss()

    def _dismiss(self) -> None:
        """Let the child go on to another attempt, or exit. It is killed only if it does neither."""
        pid, self._pid = self._pid, None
        self._send(Request.DISMISS)
        if not (self._fork.exit_code in self._awaited and self._read_exit_code(_EXIT_SECONDS)):
            self._pid = pid

    def _pass_on_requests(self) -> None:
        monitor, now = self._held.monitor, time.monotonic()
        if monitor.draining.is_set():
            self._request(Request.DRAIN)
        if monitor.lost.is_set():
            self._request(Request.LOSE)
            self._kill_at = min(self._kill_at, now + KILL_SECONDS)
        elif now >= self._deadline:
            self._note_timeout()
        for alias, state in self._context.databases.states.items():
            if state.connections.silent_at > self._checked_at:
                self._send(Silent(alias))
        self._checked_at = now

    def _note_timeout(self) -> None:
        if not self.has_timed_out:
            self.has_timed_out, lease = True, self._held.lease
            self._kill_at = min(self._kill_at, time.monotonic() + KILL_SECONDS)
            metrics.increment("tenantfair_worker_events_total", event="timeout")
            message = "Run %s has reached its time limit"
            self._context.log.warning("run_timed_out", message, lease.run_id, **run_facts(lease))

    def _request(self, request: Request) -> None:
        if request not in self._requested:
            self._requested.add(request)
            self._send(request)

    def _send(self, message: object) -> None:
        with suppress(OSError):  # it has ended, and its outcome may still be unread
            self._fork.child.send(message)

    def _kill(self) -> None:
        if self._pid is not None:
            kill_group(self._pid)

    def _outcome_without_answer(self) -> Outcome:
        lease, monitor, config = self._held.lease, self._held.monitor, self._context.config
        if monitor.lost.is_set() or monitor.control.is_abandoned:
            return Released(lease, started=self._pid is not None)  # the outcome is dropped
        if self._pid is None:
            if monitor.draining.is_set():
                return Released(lease, started=False)
            return not_launched(self._held, self._context, "the launcher has ended, hangs or cannot fork")
        if self.has_timed_out:
            error, seconds = timeout_error(self._timeout), time.monotonic() - self._began_at
            return fail_attempt(lease, error, using=config.using, worker_id=config.worker_id, seconds=seconds)
        what = "ended" if self._exit_code is None else describe_exit(self._exit_code)
        message = "The process of run %s %s, in %s"
        self._context.log.error(
            "run_crashed", message, lease.run_id, what, lease.task_path, **run_facts(lease)
        )
        text = f"{_PROCESS_DIED}: the task's process {what} before the task had returned"
        return Crashed(lease, {"exception_class_path": _PROCESS_DIED, "traceback": text})


def not_launched(held: HeldLease, context: Context, cause: str) -> Outcome:
    """Return the outcome of a run for which no process can be had. Another worker may have one."""
    metrics.increment("tenantfair_worker_events_total", event="launch_error")
    reason = f"no process could be started for it: {cause}"
    context.log.error("launch_failed", "Run %s: %s", held.lease.run_id, reason, **run_facts(held.lease))
    return Abandoned(held.lease, reason, "builtins.OSError")


def _driver_error(state: str | None) -> psycopg.Error:
    error = psycopg.OperationalError()
    error.sqlstate = state
    return error
