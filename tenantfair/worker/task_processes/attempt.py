"""Follows one attempt in a task process from a thread of the worker, and turns its end into an outcome.

At its time limit, or once its run is lost, the task is interrupted. A second later it is killed. The
process does both at the limit by itself too, because another task may keep this thread from the GIL.
"""

from __future__ import annotations

import math
import time
from contextlib import suppress
from typing import Final

import psycopg

from tenantfair import metrics
from tenantfair.execution.control import timeout_error
from tenantfair.execution.execute import fail_attempt
from tenantfair.metrics import store
from tenantfair.runs import Crashed, Outcome, Released
from tenantfair.runs.attempts.progress import Report
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.utils import process_table
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.system.signals import describe_exit
from tenantfair.worker.task_processes import messages
from tenantfair.worker.task_processes.messages import EXIT_SECONDS, KILL_SECONDS, Declined, Ended, Request
from tenantfair.worker.task_processes.pool import ProcessPool, TaskProcess

_CHECK_SECONDS: Final = 0.05
# How long a stopped task gets to report its failure, after its call has ended.
_REPORT_SECONDS: Final = 10.0
# The exit code with which `faulthandler` ends a process.
_EXIT_TIMED_OUT: Final = 1
_PROCESS_DIED: Final = "tenantfair.exceptions.ProcessDied"


class ProcessAttempt:
    """One attempt in a `process` that is ready."""

    def __init__(self, held: HeldLease, context: Context, process: TaskProcess) -> None:
        assert process.launched is not None  # noqa: S101 - it is ready
        self._held, self._context, self._process, self._child = held, context, process, process.launched
        self._answer: Ended | Declined | None = None
        self._requested: set[Request] = set()
        self._deadline = self._kill_at = self._cut_off_at = math.inf
        self._timeout: float | None = None
        self._began_at = self._checked_at = time.monotonic()
        self.has_timed_out = False

    def run(self, pool: ProcessPool, generation: int) -> Outcome | Declined:
        """Make the attempt, and return the process to `pool`. If the task was stopped, wait for its exit."""
        held, process = self._held, self._process
        held.kill_child = process.kill
        self._context.leases.note_absent(held, self._child.pid)
        try:
            if not held.monitor.control.is_abandoned:
                self._child.send(messages.Order(held.lease, self._context.config.using, generation))
                with suppress(EOFError, OSError):  # the process has ended
                    self._follow()
        finally:
            # The process may go on to another run.
            held.kill_child = lambda: None
            if (answer := self._answer) is None:
                process.kill()
            is_fit = isinstance(answer, Ended) and not (answer.must_exit or answer.is_used_up)
            pool.release(process, can_stay=is_fit or answer is Declined.NEEDS_OWN_PROCESS)
        if isinstance(answer, Declined):
            return answer
        if answer is None or answer.must_exit:
            self._wait_for_exit()
        elif answer.is_used_up:
            metrics.increment("tenantfair_worker_events_total", event="recycled")
            pool.note_used_up()
        return self._outcome_without_answer() if answer is None else answer.outcome

    def _follow(self) -> None:
        connection = self._child.connection
        while not self._held.monitor.control.is_abandoned:
            # Messages come first: this thread may be late, and the task may have ended in time.
            if connection.poll(_CHECK_SECONDS):
                self._receive(connection.recv())
                if self._answer is not None:
                    return
                if connection.poll():
                    continue
            # A process that the task has forked can keep the connection open.
            has_ended = self._process.ended.is_set() and not connection.poll()
            if has_ended or time.monotonic() >= min(self._kill_at, self._cut_off_at):
                return
            self._pass_on_requests()

    def _receive(self, message: object) -> None:
        match message:
            case Ended():
                self._answer = message
                store.merge(message.counters)
            case Declined():
                self._answer = message
            case messages.Deadline(moment, timeout, is_overdue):
                if is_overdue:
                    self._note_timeout()
                self._deadline, self._timeout = moment or math.inf, timeout
                if self._deadline == math.inf:
                    self._kill_at += _REPORT_SECONDS
            case Report():
                self._held.monitor.meter.latest = message
            case messages.Location(text):
                self._held.location = text
            case messages.Awaited(alias):
                self._held.monitor.control.awaited = alias
            case messages.Outage(states):
                errors = ExceptionGroup("", list(map(_driver_error, states)))
                self._child.send(self._held.monitor.excuses(errors))

    def _pass_on_requests(self) -> None:
        monitor, now = self._held.monitor, time.monotonic()
        if monitor.draining.is_set():
            self._request(Request.DRAIN)
        # Read first, so that a process is always asked where it is before it is cut off.
        is_cut_off = monitor.control.is_cut_off
        if self._held.wants_location:
            self._held.wants_location = False
            self._child.send(Request.LOCATE)
        if is_cut_off:
            self._request(Request.CUT_OFF)
            self._cut_off_at = min(self._cut_off_at, now + messages.UNWINDING_SECONDS)
        if monitor.lost.is_set():
            self._request(Request.LOSE)
            self._kill_at = min(self._kill_at, now + KILL_SECONDS)
        elif now >= self._deadline:
            self._note_timeout()
        for alias, state in self._context.databases.states.items():
            if state.connections.silent_at > self._checked_at:
                self._child.send(messages.Silent(alias))
        self._checked_at = now

    def _request(self, request: Request) -> None:
        if request not in self._requested:
            self._requested.add(request)
            self._child.send(request)

    def _note_timeout(self) -> None:
        if not self.has_timed_out:
            self.has_timed_out, lease = True, self._held.lease
            self._kill_at = min(self._kill_at, time.monotonic() + KILL_SECONDS)
            metrics.increment("tenantfair_worker_events_total", event="timeout")
            message = "Run %s has reached its time limit"
            self._context.log.warning("run_timed_out", message, lease.run_id, **run_facts(lease))

    def _wait_for_exit(self) -> None:
        # A killed process that waits for a disk may never end.
        give_up_at = time.monotonic() + 2 * EXIT_SECONDS
        while not self._process.ended.wait(_CHECK_SECONDS) and time.monotonic() < give_up_at:
            is_unwinding = time.monotonic() < self._cut_off_at < math.inf
            if self._held.monitor.control.is_cut_off and not is_unwinding:
                self._process.kill()  # or the worker would end without this outcome
        if Request.CUT_OFF in self._requested:
            # The run can start elsewhere at once, so nothing that its task has started may be left.
            process_table.kill_led_by({self._child.pid})

    def _outcome_without_answer(self) -> Outcome:
        lease, monitor, config = self._held.lease, self._held.monitor, self._context.config
        if monitor.lost.is_set() or monitor.control.is_abandoned:
            return Released(lease, started=True)  # the outcome is dropped
        if (code := self._process.exit_code) == _EXIT_TIMED_OUT and time.monotonic() >= self._deadline:
            self._note_timeout()
        if self.has_timed_out:
            error, seconds = timeout_error(self._timeout), time.monotonic() - self._began_at
            return fail_attempt(lease, error, using=config.using, worker_id=config.worker_id, seconds=seconds)
        if Request.CUT_OFF in self._requested:
            return Released(lease, started=False, interrupted=True)
        what = "ended" if code is None else describe_exit(code)
        message = "The process of run %s %s, in %s"
        self._context.log.error(
            "run_crashed", message, lease.run_id, what, lease.task_path, **run_facts(lease)
        )
        text = f"{_PROCESS_DIED}: the task's process {what} before the task had returned"
        return Crashed(lease, {"exception_class_path": _PROCESS_DIED, "traceback": text})


def _driver_error(state: str | None) -> psycopg.Error:
    error = psycopg.OperationalError()
    error.sqlstate = state
    return error
