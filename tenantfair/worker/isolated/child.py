"""The process of one isolated attempt, and the messages between it and the worker.

The child sends its process id, receives an `Order`, and calls the task in its main thread. A second thread
receives the worker's requests. The worker kills the child's process group once it has the outcome.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import queue
import signal
import sys
import threading
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

from django.db import connections

from tenantfair.claim.records import Lease
from tenantfair.db import sqlstates, wakeups
from tenantfair.execution import LeaseMonitor, execute, leftovers
from tenantfair.execution.connections import TaskConnections
from tenantfair.execution.interrupting import interrupt
from tenantfair.metrics.store import Key, export
from tenantfair.runs import Outcome
from tenantfair.telemetry.failures import flush_reports
from tenantfair.telemetry.logs import naming_database
from tenantfair.worker.process.signals import StopRequests

_FLUSH_SECONDS: Final = 2.0


class Order(NamedTuple):
    """To the child: the attempt to make."""

    lease: Lease
    using: str
    worker_id: str
    names_database: bool


class Request(Enum):
    """To the child: the worker drains, has lost the run, or stops the task. A bool answers `Outage`."""

    DRAIN = auto()
    LOSE = auto()
    STOP = auto()


class Started(NamedTuple):
    """From the child: it leads a process group now."""

    pid: int


class Deadline(NamedTuple):
    """From the child: the call's deadline, as `CallControl.on_deadline` receives it, and its time limit."""

    moment: float
    timeout: float | None


class Outage(NamedTuple):
    """From the child: the task raised database errors with these SQLSTATEs. Does an outage excuse it?"""

    states: list[str | None]


class Ended(NamedTuple):
    """From the child: the outcome, and what the attempt has counted."""

    outcome: Outcome
    counters: dict[Key, float]


class Child:
    """Makes one attempt for the worker at the other end of `worker`."""

    def __init__(self, worker: Connection[Any, Any]) -> None:
        self._worker = worker
        self._monitor = LeaseMonitor(excuses=self._is_excused)
        control = self._monitor.control
        control.on_deadline = lambda moment: worker.send(Deadline(moment, control.timeout))
        self._answers: queue.SimpleQueue[bool] = queue.SimpleQueue()

    def run(self) -> None:
        """Make the attempt and send its outcome."""
        os.setsid()
        # After a fatal signal, the worker's output shows where the task was.
        faulthandler.enable(file=2)
        # A service manager may signal all processes of a worker. The worker then decides how the task ends.
        with StopRequests(), leftovers.watching():
            self._worker.send(Started(os.getpid()))
            order: Order = self._worker.recv()
            threading.Thread(target=self._listen, name="tenantfair-link", daemon=True).start()
            TaskConnections().before_task(self._monitor.control)
            attempt = partial(
                execute, order.lease, using=order.using, worker_id=order.worker_id, monitor=self._monitor
            )
            with naming_database(order.using, in_message=order.names_database):
                outcome = leftovers.ending(self._monitor.control, attempt)
            _flush()
            self._worker.send(Ended(outcome, export()))

    def _listen(self) -> None:
        with suppress(EOFError, OSError):
            while True:
                match self._worker.recv():
                    case Request.DRAIN:
                        self._monitor.draining.set()
                    case Request.LOSE:
                        self._monitor.lost.set()
                    case Request.STOP:
                        self._stop()
                    case answer:
                        self._answers.put(answer)
        # Without the worker the lease is not renewed, and the run will start again elsewhere.
        os.killpg(0, signal.SIGKILL)

    def _stop(self) -> None:
        control = self._monitor.control
        control.ask()
        interrupt(control)
        if (thread := control.thread) is not None:
            # The signal ends a sleep or a wait, after which Python raises the interruption.
            signal.pthread_kill(thread, signal.SIGTERM)

    def _is_excused(self, error: BaseException) -> bool:
        signs = filter(sqlstates.is_unavailable, sqlstates.driver_errors(error))
        if not (states := [sign.sqlstate for sign in signs]):
            return False
        self._worker.send(Outage(states))
        return self._answers.get()


def _flush() -> None:
    """Send and write what is buffered. Exit hooks do not run, because they belong to the launcher."""
    with suppress(Exception):  # the task may have broken any of these, and its outcome must still be sent
        connections.close_all()
    with suppress(Exception):
        wakeups.sender.flush()
        flush_reports(_FLUSH_SECONDS)
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
