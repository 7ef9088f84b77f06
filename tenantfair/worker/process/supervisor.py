"""Keeps a number of worker processes running, and reports their health and metrics (decision 0036).

Children are new interpreters, not forks: the host may have started threads and opened connections by now.
Each leads a session of its own, so a terminal's signals reach it only through the supervisor, and whatever
its tasks have started can be ended with it.
"""

from __future__ import annotations

import logging
import math
import os
import signal
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, Self

from tenantfair import metrics
from tenantfair.metrics.exposition import LocalCollector
from tenantfair.metrics.store import Key, export
from tenantfair.telemetry.logs import EventLog
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, EXIT_UNFIT, Worker
from tenantfair.worker.process.metrics_server import open_server
from tenantfair.worker.process.signals import StopRequests
from tenantfair.worker.waiting import backoff

log = EventLog(logging.getLogger("tenantfair.worker"))

_CHECK_SECONDS: Final = 0.1
_TOUCH_SECONDS: Final = 1.0
# How long a healthy report stays valid. This covers the start of a successor.
_HEALTHY_SECONDS: Final = 5.0
_LONGEST_BACKOFF: Final = 30.0
# A child that has lived this long resets the back-off.
_STABLE_SECONDS: Final = 30.0
# How long to wait for a retiring child before its successor starts beside it.
_OVERLAP_SECONDS: Final = 5.0
# How long children get before they are killed: after the drain timeout, and after a second signal.
_LATE_SECONDS: Final = 10.0
_FORCED_SECONDS: Final = 2.0
# Exit codes that another start would only repeat.
_FATAL: Final = (2, EXIT_UNFIT)
# The environment variable that gives a child the file descriptor of its connection to the supervisor.
_LINK_VARIABLE: Final = "TENANTFAIR_SUPERVISOR"
_REPORT_SECONDS: Final = 0.5


@dataclass(frozen=True, slots=True)
class Report:
    """What a child tells its supervisor twice a second, and once more as it ends."""

    counters: dict[Key, float]
    is_healthy: bool = False
    # It claims no more and wants a successor.
    is_retiring: bool = False
    # It has ended for lack of work, but could not serve one of its databases.
    is_incomplete: bool = False


class SupervisorLink:
    """A child's end of its connection: receives the options and the requests to stop, and sends reports.

    The supervisor sends the options first, then the number of its signals so far whenever that changes.
    """

    def __init__(self, connection: Connection[Any, Any]) -> None:
        self._connection = connection
        self._sending = threading.Lock()
        self.supervisor_pid = os.getppid()
        self.options: dict[str, Any] = connection.recv()

    @classmethod
    def inherited(cls) -> Self | None:
        """Return the link if a supervisor has started this process. Its own children do not inherit it."""
        if (number := os.environ.pop(_LINK_VARIABLE, None)) is None:
            return None
        os.set_inheritable(int(number), False)
        try:
            return cls(Connection(int(number)))
        except (EOFError, OSError):
            raise SystemExit("The supervisor has ended before this worker could start.") from None

    def attach(self, worker: Worker) -> None:
        """Report on `worker` and pass requests on to it, from a thread."""
        threading.Thread(target=self._serve, args=[worker], name="tenantfair-link", daemon=True).start()

    def report(self, worker: Worker) -> None:
        """Send the state of `worker`, unless the supervisor is gone."""
        with self._sending, suppress(OSError):
            report = Report(export(), worker.is_healthy, worker.wants_successor, worker.is_incomplete)
            self._connection.send(report)

    def kill_group_if_orphaned(self) -> None:
        """Kill this process and what its tasks have started, unless the supervisor is there to do that."""
        if os.getppid() != self.supervisor_pid:
            os.killpg(os.getpid(), signal.SIGKILL)

    def _serve(self, worker: Worker) -> None:
        try:
            while True:
                if self._connection.poll(_REPORT_SECONDS):
                    worker.pass_on_signals(self._connection.recv())
                self.report(worker)
        except (EOFError, OSError):
            worker.retire()


class _Child:
    """One worker process and its last report."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        self._connection, theirs = Pipe()
        with theirs:
            self.process = subprocess.Popen(  # noqa: S603 - this command again
                command,
                env={**environment, _LINK_VARIABLE: str(theirs.fileno())},
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        self.started_at = time.monotonic()
        self.retiring_since = math.inf
        self.report = Report({})

    def send(self, message: object) -> None:
        with suppress(OSError):  # it has ended, which the next check notices
            self._connection.send(message)

    def receive(self) -> bool:
        """Read the reports that have arrived, and return whether there were any."""
        before = self.report
        with suppress(EOFError, OSError):
            while self._connection.poll():
                self.report = self._connection.recv()
        if self.report.is_retiring:
            self.retiring_since = min(self.retiring_since, time.monotonic())
        return self.report is not before

    def kill(self) -> None:
        """Kill the process and what its tasks have started."""
        with suppress(OSError):  # none of them is left
            os.killpg(self.process.pid, signal.SIGKILL)

    def close(self) -> None:
        self.kill()
        self.process.wait()
        self._connection.close()


@dataclass(slots=True)
class _Slot:
    """One of the N processes, through all its restarts."""

    number: int
    child: _Child | None = None
    # A retiring child that still waits for its tasks.
    predecessor: _Child | None = None
    failures: int = 0
    start_at: float = 0.0
    healthy_at: float = -math.inf
    is_done: bool = False


class Supervisor:
    """Runs `command` in `processes` children until stopped; child n is sent `options(n)`.

    With `until_idle`, a child that has ended for lack of work is not replaced.
    """

    def __init__(
        self,
        *,
        processes: int,
        command: Sequence[str],
        environment: Mapping[str, str],
        options: Callable[[int], dict[str, Any]],
        drain_timeout: float,
        until_idle: bool,
        health_file: Path | None,
        metrics_address: tuple[str, int] | None,
        metrics_sockets: Mapping[int, str],
        using: Sequence[str] | None,
    ) -> None:
        self._slots = [_Slot(number) for number in range(1, processes + 1)]
        self._command = command
        self._environment = environment
        self._options = options
        self._drain_timeout = drain_timeout
        self._until_idle = until_idle
        self._health_file = health_file
        self._metrics_address = metrics_address
        self._metrics_sockets = metrics_sockets
        self._using = using
        self._requests = StopRequests()
        self._passed_on = 0
        self._kill_at = math.inf
        self._touch_at = 0.0
        self._codes: set[int] = set()
        # The counters of the children that have ended.
        self._ended: dict[Key, float] = {}
        # The counters of all children. The metrics thread reads them, so they are replaced and not updated.
        self._totals: dict[Key, float] = {}

    def run(self) -> int:
        """Supervise until no child runs or will be started, and return the most serious exit code.

        Raises `ConfigurationError` when the metrics port cannot be opened.
        """
        totals = LocalCollector(lambda: self._totals)
        server = open_server(self._metrics_address, totals, self._using, self._metrics_sockets)
        try:
            with self._requests:
                log.info("supervisor_started", "Supervising %d worker processes", len(self._slots))
                while self._check():
                    self._requests.wait(_CHECK_SECONDS)
        finally:
            for child in self._children():
                child.close()
            if server:
                server.stop()
            self._requests.close()
        by_severity = (*_FATAL, EXIT_FORCED, EXIT_UNDRAINED)
        return next((code for code in by_severity if code in self._codes), EXIT_DRAINED)

    def _children(self) -> list[_Child]:
        return [child for slot in self._slots for child in (slot.child, slot.predecessor) if child]

    def _check(self) -> bool:
        """Pass on signals, replace ended children, and return whether any is left to supervise."""
        self._pass_on_signals()
        for slot in self._slots:
            self._collect(slot)
            if not self._is_stopping:
                self._fill(slot)
        children = self._children()
        self._totals = _sum(export(), self._ended, *(child.report.counters for child in children))
        self._touch_health_file()
        if os.getpid() == 1:
            _reap_orphans({child.process.pid for child in children})
        return bool(children) or not (self._is_stopping or all(slot.is_done for slot in self._slots))

    @property
    def _is_stopping(self) -> bool:
        return self._requests.count > 0

    def _pass_on_signals(self) -> None:
        now = time.monotonic()
        if (count := min(self._requests.count, 2)) > self._passed_on:
            self._passed_on = count
            seconds = self._drain_timeout + _LATE_SECONDS if count == 1 else _FORCED_SECONDS
            self._kill_at = min(self._kill_at, now + seconds)
            for child in self._children():
                child.send(count)
        if now >= self._kill_at:
            for child in self._children():
                child.kill()

    def _collect(self, slot: _Slot) -> None:
        """Read the reports of the slot's processes, and account for those that have ended."""
        if slot.predecessor is not None:
            code = slot.predecessor.process.poll()
            slot.predecessor.receive()
            if code is not None:
                self._account_for(slot.predecessor, code)
                slot.predecessor = None
        if (child := slot.child) is None:
            return
        # In this order, so that the last report of a child that has ended is read.
        code, now = child.process.poll(), time.monotonic()
        if child.receive() and (child.report.is_healthy or now - child.started_at > _HEALTHY_SECONDS):
            slot.healthy_at = now if child.report.is_healthy else -math.inf
        if code is None:
            if now - child.retiring_since > _OVERLAP_SECONDS and slot.predecessor is None:
                slot.predecessor, slot.child = child, None
            return
        slot.child = None
        self._account_for(child, code)
        if code == EXIT_DRAINED:
            slot.failures, slot.healthy_at = 0, now
            slot.is_done = self._until_idle and not child.report.is_retiring
        elif child.report.is_incomplete:
            slot.is_done = True
            self._codes.add(code if code in (EXIT_UNDRAINED, EXIT_UNFIT) else EXIT_FORCED)
        elif not self._is_stopping:
            if now - child.started_at > _STABLE_SECONDS:
                slot.failures = 0
            self._back_off(slot, f"Worker process {child.process.pid} {_describe(code)}")

    def _account_for(self, child: _Child, code: int) -> None:
        child.close()
        self._ended = _sum(self._ended, child.report.counters)
        if code in _FATAL:
            self._codes.add(code)
            self._requests.pass_on(1)
            message = "Worker process %d %s; all are stopped"
            log.critical("process_unfit", message, child.process.pid, _describe(code))
        elif not self._is_stopping:
            event = "recycled" if code == EXIT_DRAINED else "crashed"
            if code != EXIT_DRAINED or child.report.is_retiring:
                metrics.increment("tenantfair_worker_events_total", event=event)
        # A child that is still starting has no handler for a signal that was sent to all processes.
        elif code not in (EXIT_DRAINED, -signal.SIGTERM):
            self._codes.add(code if code == EXIT_UNDRAINED else EXIT_FORCED)

    def _fill(self, slot: _Slot) -> None:
        if slot.child is not None or slot.is_done or time.monotonic() < slot.start_at:
            return
        try:
            slot.child = _Child(self._command, self._environment)
        except OSError as error:
            self._back_off(slot, f"A worker process cannot be started: {error}")
        else:
            slot.child.send(self._options(slot.number))

    def _back_off(self, slot: _Slot, reason: str) -> None:
        slot.failures += 1
        pause = backoff(slot.failures + 2, longest=_LONGEST_BACKOFF)
        slot.start_at = time.monotonic() + pause
        log.error("process_died", "%s; starting another in %.1f s", reason, pause)

    def _touch_health_file(self) -> None:
        now = time.monotonic()
        if self._health_file is None or now < self._touch_at:
            return
        if all(slot.is_done or now - slot.healthy_at < _HEALTHY_SECONDS for slot in self._slots):
            self._touch_at = now + _TOUCH_SECONDS
            try:
                self._health_file.touch()
            except OSError as error:
                log.error("health_file_failed", "The health file cannot be touched: %s", error)


def _sum(*counters: Mapping[Key, float]) -> dict[Key, float]:
    totals: defaultdict[Key, float] = defaultdict(float)
    for values in counters:
        for key, value in values.items():
            totals[key] += value
    return totals


def _describe(code: int) -> str:
    return f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}"


def _reap_orphans(children: set[int]) -> None:
    """Reap the ended processes that PID 1 inherits. The exit codes of `children` are left to `Popen`."""
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid in children:
                return
            os.waitpid(ended.si_pid, 0)
