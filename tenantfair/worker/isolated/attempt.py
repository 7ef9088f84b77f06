"""Follows one isolated attempt from a thread of the worker, and turns the way it ends into an outcome.

At its time limit, or once its run is lost, the task is interrupted. A second later it is killed.
"""

from __future__ import annotations

import math
import time
from contextlib import suppress
from multiprocessing.connection import wait
from typing import Final

import psycopg

from tenantfair import metrics
from tenantfair.execution.control import timeout_error
from tenantfair.execution.execute import fail_attempt
from tenantfair.metrics import store
from tenantfair.runs import Abandoned, Crashed, Outcome, Released
from tenantfair.runs.log_facts import run_facts
from tenantfair.worker.context import Context
from tenantfair.worker.isolated.child import Deadline, Ended, Order, Outage, Request, Started
from tenantfair.worker.isolated.launcher import Sockets, kill_group
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.process.signals import describe_exit

_CHECK_SECONDS: Final = 0.1
_KILL_SECONDS: Final = 1.0
# How long a stopped task gets to report its failure, after its call has ended.
_REPORT_SECONDS: Final = 10.0
# A killed process that waits for a disk can take long to end.
_EXIT_SECONDS: Final = 5.0
_PROCESS_DIED: Final = "tenantfair.exceptions.ProcessDied"


class IsolatedAttempt:
    """One attempt in the child at the other end of `sockets`."""

    def __init__(self, held: HeldLease, context: Context, sockets: Sockets) -> None:
        self._held = held
        self._context = context
        self._sockets = sockets
        self._pid: int | None = None
        self._outcome: Outcome | None = None
        self._requested: set[Request] = set()
        self._deadline = self._kill_at = math.inf
        self._timeout: float | None = None
        self.has_timed_out = False

    def run(self) -> Outcome:
        """Wait until the child and all that it has started have ended, and return the outcome."""
        self._held.kill_child = self._kill
        with self._sockets.child, self._sockets.exit_code:
            try:
                with suppress(EOFError, OSError):  # the child has ended
                    self._follow()
            finally:
                self._kill()
            exit_code = self._exit_code()
        return self._outcome or self._outcome_without_answer(exit_code)

    def _follow(self) -> None:
        child, monitor = self._sockets.child, self._held.monitor
        while self._outcome is None and not monitor.control.is_abandoned:
            # Messages come first: this thread may be late, and the task may have ended in time.
            if wait([child], min(max(self._deadline - time.monotonic(), 0.0), _CHECK_SECONDS)):
                self._receive(child.recv())
            elif self._pid is not None and time.monotonic() < self._kill_at:
                self._pass_on_requests()
            elif self._pid is not None or monitor.draining.is_set() or monitor.lost.is_set():
                return

    def _receive(self, message: object) -> None:
        child, config = self._sockets.child, self._context.config
        match message:
            case Started(pid):
                self._pid = pid
                if not self._held.monitor.control.is_abandoned:
                    child.send(Order(self._held.lease, config.using, config.worker_id, config.has_several))
            case Deadline(0.0):
                self._deadline = math.inf
                self._kill_at += _REPORT_SECONDS
            case Deadline(moment, timeout):
                self._deadline, self._timeout = moment, timeout
            case Outage(states):
                child.send(self._held.monitor.excuses(ExceptionGroup("", list(map(_driver_error, states)))))
            case Ended(outcome, counters):
                self._outcome = outcome
                store.merge(counters)

    def _pass_on_requests(self) -> None:
        monitor, lease = self._held.monitor, self._held.lease
        if monitor.draining.is_set():
            self._request(Request.DRAIN)
        if monitor.lost.is_set():
            self._request(Request.LOSE)
            self._stop()
        elif time.monotonic() >= self._deadline:
            self.has_timed_out = True
            self._stop()
            metrics.increment("tenantfair_worker_events_total", event="timeout")
            message = "Run %s has reached its time limit"
            self._context.log.warning("run_timed_out", message, lease.run_id, **run_facts(lease))

    def _stop(self) -> None:
        self._deadline = math.inf
        self._kill_at = min(self._kill_at, time.monotonic() + _KILL_SECONDS)
        self._request(Request.STOP)

    def _request(self, request: Request) -> None:
        if request not in self._requested:
            self._requested.add(request)
            with suppress(OSError):  # it has ended, and its outcome may still be unread
                self._sockets.child.send(request)

    def _kill(self) -> None:
        if self._pid is not None:
            kill_group(self._pid)

    def _exit_code(self) -> int | None:
        """Wait for the end of the child. Return None if the launcher cannot tell how it ended."""
        if self._pid is not None:
            with suppress(EOFError, OSError):
                if self._sockets.exit_code.poll(_EXIT_SECONDS):
                    return int(self._sockets.exit_code.recv())
        return None

    def _outcome_without_answer(self, exit_code: int | None) -> Outcome:
        lease, monitor, config = self._held.lease, self._held.monitor, self._context.config
        if monitor.lost.is_set() or monitor.control.is_abandoned:
            return Released(lease, started=self._pid is not None)  # the outcome is dropped
        if self._pid is None:
            if monitor.draining.is_set():
                return Released(lease, started=False)
            return not_launched(self._held, self._context, "the launcher has ended or cannot fork")
        if self.has_timed_out:
            error = timeout_error(self._timeout)
            return fail_attempt(lease, error, using=config.using, worker_id=config.worker_id)
        what = "ended" if exit_code is None else describe_exit(exit_code)
        message = "The process of run %s %s"
        self._context.log.error("run_crashed", message, lease.run_id, what, **run_facts(lease))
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
