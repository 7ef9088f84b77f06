"""The process of one isolated attempt, and the messages between it and the worker.

The child sends its process id, receives an `Order`, and calls the task in its main thread. A second thread
receives the worker's requests, watches the time limit and sends each new `Report` of progress.
Once the worker has the outcome, it kills the child's process group, or dismisses a child that can stay.
"""

from __future__ import annotations

import faulthandler
import logging
import math
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from functools import partial
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

from django.db import connections

from tenantfair.claim.records import Lease
from tenantfair.db import sqlstates
from tenantfair.execution import LeaseMonitor, execute, leftovers, pools
from tenantfair.execution.connections import TaskConnections, disconnect_waiting
from tenantfair.execution.control import CallControl
from tenantfair.execution.interrupting import interrupt, interrupt_softly
from tenantfair.metrics import store
from tenantfair.runs import Outcome, isolating
from tenantfair.runs.progress import Report
from tenantfair.telemetry.failures import flush_reports
from tenantfair.telemetry.logs import naming_database
from tenantfair.worker.process.signals import StopRequests

# How long a new interpreter may take to set Django up.
START_SECONDS: Final = 120.0
# How long an interrupted task may go on.
KILL_SECONDS: Final = 1.0
# The exit code with which `faulthandler` ends a process.
EXIT_TIMED_OUT: Final = 1

_CHECK_SECONDS: Final = 0.05
_FLUSH_SECONDS: Final = 2.0
_REPORT_SECONDS: Final = 0.25
_STDERR: Final = 2


class Order(NamedTuple):
    """To the child: the attempt to make."""

    lease: Lease
    using: str
    worker_id: str
    names_database: bool


class Request(Enum):
    """To the child: the worker drains, has lost the run, or has the outcome. A bool answers `Outage`."""

    DRAIN = auto()
    LOSE = auto()
    DISMISS = auto()


class Silent(NamedTuple):
    """To the child: a database does not answer, so the task must not wait for it."""

    alias: str


class Accepted:
    """From the launcher: the attempt waits for an interpreter, which may take long."""


class Started(NamedTuple):
    """From the child: it leads a process group now."""

    pid: int


class Deadline(NamedTuple):
    """From the child: the call's deadline, as `CallControl.on_deadline` receives it, and its time limit."""

    moment: float
    timeout: float | None


class TimedOut:
    """From the child: the call has ended after its deadline."""


class Outage(NamedTuple):
    """From the child: the task raised database errors with these SQLSTATEs. Does an outage excuse it?"""

    states: list[str | None]


class Ended(NamedTuple):
    """From the child: the outcome, what the attempt has counted, and whether it waits to be dismissed."""

    outcome: Outcome
    counters: dict[store.Key, float]
    can_stay: bool = False


class Child:
    """Makes one attempt for the worker at the other end of `worker`."""

    def __init__(self, worker: Connection[Any, Any]) -> None:
        self._worker = worker
        self._monitor = LeaseMonitor(excuses=self._is_excused)
        self._monitor.control.on_deadline = self._on_deadline
        self._answers: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._reported: Report | None = None
        self._report_at = 0.0
        # An outcome or a report can take several writes, and the other must not come between them.
        self._sending = threading.Lock()
        self._listener = threading.Thread(target=self._listen, name="tenantfair-link", daemon=True)
        self._was_interrupted = False

    def run_once(self) -> None:
        """Make the attempt and send its outcome, in a fork. Its exit hooks belong to the launcher."""
        outcome = self._attempt(TaskConnections())
        _try_each(connections.close_all, _flush, logging.shutdown)
        self._end(Ended(outcome, store.export()))

    def run_and_stay(self) -> bool:
        """Make the attempt and send its outcome. Return whether this process is fit for another."""
        outcome = self._attempt(sessions := TaskConnections())
        _try_each(sessions.after_task, sessions.close, pools.open_on_demand, _flush)
        self._end(Ended(outcome, store.export(), can_stay=True))
        self._listener.join()
        # An interruption can leave any lock taken.
        return not (self._was_interrupted or isolating.is_requested(outcome.lease.task_path))

    def _attempt(self, sessions: TaskConnections) -> Outcome:
        store.reset()
        self._worker.send(Started(os.getpid()))
        order: Order = self._worker.recv()
        self._listener.start()
        sessions.before_task(self._monitor.control)
        attempt = partial(
            execute, order.lease, using=order.using, worker_id=order.worker_id, monitor=self._monitor
        )
        with naming_database(order.using, in_message=order.names_database):
            return leftovers.ending(self._monitor.control, attempt)

    def _end(self, ended: Ended) -> None:
        with self._sending, suppress(OSError):  # without the worker, the listener kills this process
            self._worker.send(ended)

    def _on_deadline(self, moment: float) -> None:
        control = self._monitor.control
        if 0.0 < moment < math.inf:
            # This timer needs no GIL.
            seconds = max(moment - time.monotonic(), 0.0) + KILL_SECONDS
            faulthandler.dump_traceback_later(seconds, exit=True, file=_STDERR)
        else:
            faulthandler.cancel_dump_traceback_later()
        if not moment and control.is_overdue:
            self._worker.send(TimedOut())
        self._worker.send(Deadline(moment, control.timeout))

    def _listen(self) -> None:
        monitor = self._monitor
        with suppress(EOFError, OSError):
            while True:
                match self._worker.recv() if self._worker.poll(_CHECK_SECONDS) else None:
                    case Request.DRAIN:
                        monitor.draining.set()
                    case Request.LOSE:
                        monitor.lost.set()
                    case Request.DISMISS:
                        return
                    case Silent(alias):
                        disconnect_waiting(alias)
                    case bool(answer):
                        self._answers.put(answer)
                is_overdue = monitor.control.thread is not None and monitor.control.is_overdue
                if not monitor.control.is_asked and (monitor.lost.is_set() or is_overdue):
                    monitor.control.ask()
                    self._interrupt(interrupt)
                elif monitor.control.is_past_soft_limit:
                    self._interrupt(interrupt_softly)
                self._send_progress()
        # Without the worker the lease is not renewed, and the run will start again elsewhere.
        os.killpg(0, signal.SIGKILL)

    def _send_progress(self) -> None:
        latest, now = self._monitor.meter.latest, time.monotonic()
        if latest != self._reported and now >= self._report_at:
            self._reported, self._report_at = latest, now + _REPORT_SECONDS
            with self._sending:
                self._worker.send(latest)

    def _interrupt(self, how: Callable[[CallControl], None]) -> None:
        control, self._was_interrupted = self._monitor.control, True
        how(control)
        if (thread := control.thread) is not None:
            # The signal ends a sleep or a wait, after which Python raises the interruption.
            signal.pthread_kill(thread, signal.SIGTERM)

    def _is_excused(self, error: BaseException) -> bool:
        signs = filter(sqlstates.is_unavailable, sqlstates.driver_errors(error))
        if not (states := [sign.sqlstate for sign in signs]):
            return False
        self._worker.send(Outage(states))
        return self._answers.get()


@contextmanager
def hosting_attempts() -> Iterator[None]:
    """Prepare this process for the attempts of the block."""
    # After a fatal signal, the worker's output shows where the task was.
    faulthandler.enable(file=_STDERR)
    # A service manager may signal all processes of a worker. The worker then decides how the task ends.
    with StopRequests(), leftovers.watching():
        yield


def kill_group(pid: int) -> None:
    """Kill the process group of a child: the task, and whatever it has started."""
    with suppress(OSError):  # none of them is left
        os.killpg(pid, signal.SIGKILL)


def _flush() -> None:
    flush_reports(_FLUSH_SECONDS)
    sys.stdout.flush()
    sys.stderr.flush()


def _try_each(*steps: Callable[[], object]) -> None:
    for step in steps:
        with suppress(Exception):  # the task may have broken it, and its outcome must still be sent
            step()
