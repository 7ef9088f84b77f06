"""Keeps a number of worker processes running, and reports their health and metrics (decision 0036).

Children are new interpreters, not forks: the host may have started threads and opened connections by now.
Each leads a session of its own, so a terminal's signals reach it only through the supervisor, and whatever
its tasks have started can be ended with it.

A child that claims no more finishes its tasks beside its successor. A lone worker gets a successor in the
same way: it supervises one, and later hands it over to the process that replaces it (decision 0048).
"""

from __future__ import annotations

import json
import logging
import math
import os
import signal
import socket
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, Self

from tenantfair import metrics
from tenantfair.metrics.exposition import LocalCollector
from tenantfair.metrics.store import Key, export
from tenantfair.telemetry.logs import EventLog
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, EXIT_UNFIT, Worker
from tenantfair.worker.process import project_metrics
from tenantfair.worker.process.metrics_server import MetricsServer, open_server
from tenantfair.worker.process.signals import StopRequests, describe_exit, release_signals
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
OVERLAP_SECONDS: Final = 2.0
# How long children get before they are killed: after the drain timeout, and after a second signal.
_LATE_SECONDS: Final = 10.0
_FORCED_SECONDS: Final = 2.0
# Exit codes that another start would only repeat.
_FATAL: Final = (2, EXIT_UNFIT)
# The environment variable that gives a child the file descriptor of its connection to the supervisor.
_LINK_VARIABLE: Final = "TENANTFAIR_SUPERVISOR"
# The same for the socket of the project's metrics. They are too large for that connection: the supervisor
# would hang if a child froze in the middle of a message.
_METRICS_VARIABLE: Final = "TENANTFAIR_METRICS_SOCKET"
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
    tasks_left: int | None = None


class SupervisorLink:
    """A child's end of its connection: receives the options and the requests to stop, and sends reports.

    The supervisor sends the options first, and then the number of its signals so far whenever that changes.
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
        if descriptor := os.environ.pop(_METRICS_VARIABLE, None):
            project_metrics.offer(project_metrics.inherited_socket(int(descriptor)))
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
            self._connection.send(
                Report(
                    export(),
                    worker.is_healthy,
                    worker.wants_successor,
                    worker.is_incomplete,
                    worker.tasks_left,
                )
            )

    def kill_group_if_orphaned(self) -> None:
        """Kill this process and what its tasks have started, unless the supervisor is there to do that."""
        if os.getppid() != self.supervisor_pid:
            os.killpg(os.getpid(), signal.SIGKILL)

    def _serve(self, worker: Worker) -> None:
        try:
            while True:
                self.report(worker)
                match self._connection.recv() if self._connection.poll(_REPORT_SECONDS) else None:
                    case int(count):
                        worker.pass_on_signals(count)
        except (EOFError, OSError):
            worker.retire()


class _Child:
    """One worker process and its last report."""

    def __init__(
        self, pid: int, connection: Connection[Any, Any], metrics_socket: socket.socket | None
    ) -> None:
        self.pid = pid
        self.metrics_socket = metrics_socket
        self.has_reported = False
        self._connection = connection
        self._code: int | None = None
        self.started_at = time.monotonic()
        self.retiring_since = math.inf
        self.report = Report({})

    @classmethod
    def start(cls, command: Sequence[str], environment: Mapping[str, str], *, is_scraped: bool) -> Self:
        ours, theirs = Pipe()
        with theirs, ExitStack() as stack:
            passed, asking = {_LINK_VARIABLE: theirs.fileno()}, None
            if is_scraped:
                asking, answering = socket.socketpair()
                passed[_METRICS_VARIABLE] = stack.enter_context(answering).fileno()
            process = subprocess.Popen(  # noqa: S603 - this command again
                command,
                env={**environment, **{name: str(descriptor) for name, descriptor in passed.items()}},
                stdin=subprocess.DEVNULL,
                pass_fds=[*passed.values()],
                start_new_session=True,
            )
        # The child is waited for by its id, as an inherited one must be. This keeps `Popen` from reaping it.
        process.returncode = 0
        return cls(process.pid, ours, asking)

    @classmethod
    def inherit(cls, pid: int, descriptor: int, for_metrics: int | None = None) -> Self:
        os.set_inheritable(descriptor, False)
        asking = None if for_metrics is None else project_metrics.inherited_socket(for_metrics)
        return cls(pid, Connection(descriptor), asking)

    def bequeath(self) -> list[int]:
        """Let the connections survive an `exec`, and return the arguments of `inherit()`."""
        descriptors = [each.fileno() for each in (self._connection, self.metrics_socket) if each]
        for descriptor in descriptors:
            os.set_inheritable(descriptor, True)
        return [self.pid, *descriptors]

    def exit_code(self, *, wait: bool = False) -> int | None:
        if self._code is None:
            try:
                pid, status = os.waitpid(self.pid, 0 if wait else os.WNOHANG)
                self._code = os.waitstatus_to_exitcode(status) if pid else None
            except ChildProcessError:  # the project's code has reaped it
                self._code = EXIT_DRAINED
        return self._code

    def send(self, message: object) -> None:
        with suppress(OSError):  # it has ended, which the next check notices
            self._connection.send(message)

    def receive(self) -> bool:
        """Read the reports that have arrived, and return whether there were any."""
        before = self.report
        with suppress(EOFError, OSError):
            while self._connection.poll():
                self.report = self._connection.recv()
                self.has_reported = True
        if self.report.is_retiring:
            self.retiring_since = min(self.retiring_since, time.monotonic())
        return self.report is not before

    def kill(self) -> None:
        """Kill the process and what its tasks have started."""
        with suppress(OSError):  # none of them is left
            os.killpg(self.pid, signal.SIGKILL)

    def close(self) -> None:
        self.kill()
        self.exit_code(wait=True)
        self._connection.close()
        if self.metrics_socket:
            # Wakes a waiting scrape, even if a task's fork still has the other end.
            with self.metrics_socket, suppress(OSError):
                self.metrics_socket.shutdown(socket.SHUT_RDWR)


@dataclass(slots=True)
class _Slot:
    """One of the N processes, through all its restarts."""

    number: int
    child: _Child | None = None
    # Retiring children that still wait for their tasks.
    predecessors: list[_Child] = field(default_factory=list)
    failures: int = 0
    start_at: float = 0.0
    healthy_at: float = -math.inf
    is_done: bool = False

    def metrics_socket(self) -> socket.socket | None:
        child = self.child
        return child.metrics_socket if child and child.has_reported else None


class Supervisor:
    """Runs `command` in `processes` children until stopped; child n is sent `options(n)`.

    With `until_idle`, a child that has ended for lack of work is not replaced. `tasks_left` limits the tasks
    of one process and all its successors together. A process has at most `concurrency` predecessors: each of
    them still has a task, so that many leave no thread free.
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
        using: Sequence[str] | None,
        concurrency: int,
        tasks_left: int | None = None,
    ) -> None:
        self._slots = [_Slot(number) for number in range(1, processes + 1)]
        self._command = command
        self._environment = environment
        self._options = options
        self._drain_timeout = drain_timeout
        self._until_idle = until_idle
        self._health_file = health_file
        self._metrics_address = metrics_address
        self._using = using
        self._concurrency = concurrency
        self._tasks_left = tasks_left
        self._server: MetricsServer | None = None
        self._is_heir = False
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
        self.serve_metrics({slot.number: slot.metrics_socket for slot in self._slots})
        try:
            with self._requests:
                release_signals()
                log.info("supervisor_started", "Supervising %d worker processes", len(self._slots))
                while self.check():
                    if self._is_heir or os.getpid() == 1:
                        _reap_orphans({child.pid for child in self._children()})
                    self._requests.wait(_CHECK_SECONDS)
        finally:
            for child in self._children():
                child.close()
            if self._server:
                self._server.stop()
            self._requests.close()
        by_severity = (*_FATAL, EXIT_FORCED, EXIT_UNDRAINED)
        return next((code for code in by_severity if code in self._codes), EXIT_DRAINED)

    def serve_metrics(self, children: project_metrics.Children | None = None) -> None:
        """Open the metrics port, if there is one. Raises `ConfigurationError`."""
        totals = LocalCollector(lambda: self._totals)
        self._server = open_server(self._metrics_address, totals, self._using, children)

    def check(self, signals: int = 0) -> bool:
        """Pass on signals, replace ended children, and return whether any is left to supervise.

        `signals` is the count of a caller that handles them itself.
        """
        if signals > self._requests.count:
            self._requests.pass_on(signals)
        self._pass_on_signals()
        for slot in self._slots:
            self._collect(slot)
            if not self._is_stopping:
                self._fill(slot)
        children = self._children()
        self._totals = _sum(export(), self._ended, *(child.report.counters for child in children))
        self._touch_health_file()
        return bool(children) or not (self._is_stopping or all(slot.is_done for slot in self._slots))

    def bequeath(self, code: int) -> str:
        """Return the children of the only slot and the exit code so far, as text for `inherit()`."""
        (slot,) = self._slots
        return json.dumps(
            {
                "child": slot.child and slot.child.bequeath(),
                "predecessors": [child.bequeath() for child in slot.predecessors],
                "signals": self._requests.count,
                "codes": [code, *self._codes],
                "tasks_left": self._tasks_left,
            }
        )

    def inherit(self, bequest: str) -> None:
        """Go on with the children that this process had before its `exec`."""
        (slot,), state = self._slots, json.loads(bequest)
        self._is_heir = True
        self._codes, self._tasks_left = set(state["codes"]), state["tasks_left"]
        self._requests.pass_on(state["signals"])
        slot.predecessors = [_Child.inherit(*child) for child in state["predecessors"]]
        if state["child"]:
            slot.child = _Child.inherit(*state["child"])

    def _children(self) -> list[_Child]:
        return [child for slot in self._slots for child in (slot.child, *slot.predecessors) if child]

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
        for predecessor in slot.predecessors[:]:
            code = predecessor.exit_code()
            predecessor.receive()
            if code is not None:
                self._account_for(predecessor, code)
                slot.predecessors.remove(predecessor)
        if (child := slot.child) is None:
            return
        # In this order, so that the last report of a child that has ended is read.
        code, now = child.exit_code(), time.monotonic()
        if child.receive() and (child.report.is_healthy or now - child.started_at > _HEALTHY_SECONDS):
            slot.healthy_at = now if child.report.is_healthy else -math.inf
        if self._tasks_left is not None and child.report.tasks_left is not None:
            self._tasks_left = child.report.tasks_left
        if code is None:
            if now - child.retiring_since > OVERLAP_SECONDS and len(slot.predecessors) < self._concurrency:
                slot.predecessors.append(child)
                slot.child = None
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
            self._back_off(slot, f"Worker process {child.pid} {describe_exit(code)}")

    def _account_for(self, child: _Child, code: int) -> None:
        child.close()
        self._ended = _sum(self._ended, child.report.counters)
        if code in _FATAL:
            self._codes.add(code)
            self._requests.pass_on(1)
            message = "Worker process %d %s; all are stopped"
            log.critical("process_unfit", message, child.pid, describe_exit(code))
        elif not self._is_stopping:
            event = "recycled" if code == EXIT_DRAINED else "crashed"
            if code != EXIT_DRAINED or child.report.is_retiring:
                metrics.increment("tenantfair_worker_events_total", event=event)
        # A child that is still starting has no handler for a signal that was sent to all processes.
        elif code not in (EXIT_DRAINED, -signal.SIGTERM):
            self._codes.add(code if code == EXIT_UNDRAINED else EXIT_FORCED)

    def _fill(self, slot: _Slot) -> None:
        slot.is_done |= slot.child is None and self._tasks_left == 0
        if slot.child is not None or slot.is_done or time.monotonic() < slot.start_at:
            return
        try:
            slot.child = _Child.start(
                self._command, self._environment, is_scraped=bool(self._metrics_address)
            )
        except OSError as error:
            self._back_off(slot, f"A worker process cannot be started: {error}")
        else:
            limit = {} if self._tasks_left is None else {"max_tasks": self._tasks_left}
            slot.child.send(self._options(slot.number) | limit)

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


def _reap_orphans(children: set[int]) -> None:
    """Reap the ended processes that PID 1 or an `exec` has left to this one, but not its `children`."""
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid in children:
                return
            os.waitpid(ended.si_pid, 0)
