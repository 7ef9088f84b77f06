"""Keeps the command's workers running, and has the runs of a dead one settled (decision 0036).

It runs without Django, so that it stays small. What needs the project is left to its children: they read the
gauges and write its log records, and a short-lived one settles runs.
"""

from __future__ import annotations

import logging
import math
import os
import pickle
import signal
import socket
import sys
import time
from collections import Counter, deque
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import IO, TYPE_CHECKING, Any, Final, NoReturn

from tenantfair.telemetry.logs import EventLog
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, EXIT_UNFIT
from tenantfair.worker.supervision.children import DUMP_SIGNAL, Child, Death, Report, Settle, Work, reap
from tenantfair.worker.supervision.endings import Ending, Exit, ending_of
from tenantfair.worker.system.commands import without_project
from tenantfair.worker.system.lease_table import IS_SETTLED, SETTLING_SECONDS, STARTS
from tenantfair.worker.system.reserve_board import RESERVE
from tenantfair.worker.system.shared_files import open_shared_file
from tenantfair.worker.system.signals import (
    StopRequests,
    describe_exit,
    hold_signals,
    project_signals,
    release_signals,
)
from tenantfair.worker.system.spawning import LOADED_BESIDE, Program
from tenantfair.worker.waiting import backoff

if TYPE_CHECKING:  # the supervisor runs without Django
    from tenantfair.frameworks import Phase

log = EventLog(logging.getLogger("tenantfair.worker"))

LONGEST_WORKER_ID: Final = 63
_CHECK_SECONDS: Final = 0.1
_TOUCH_SECONDS: Final = 1.0
# How long a report stays valid. This covers the start of a successor.
_VALID_SECONDS: Final = 5.0
# A worker that has lived this long resets the back-off.
_LONGEST_BACKOFF: Final = 30.0
# How long to wait for a retiring worker before its successor starts beside it.
_OVERLAP_SECONDS: Final = 2.0
_MOST_DAMAGED: Final = 2
_FORCED_SECONDS: Final = 2.0
# How long a log record waits for a worker before it goes to stderr.
_RELAY_SECONDS: Final = 20.0
_BESIDE_PREDECESSOR: Final = (
    "while it loaded the project beside the worker that it replaces. If the project opens a port while it"
    " loads, let it go on when that is taken"
)
_BESIDE_LENDER: Final = (
    "while it loaded the project for the reserved threads. If the project opens a port while it loads, let it"
    ' go on when that is taken, or set TENANTFAIR["RESERVE_PROCESS"] = False'
)
_SHARED_LOGS: Final = (
    "Check the settings: several processes of this command rotate %s, which can lose lines. Use"
    " logging.handlers.WatchedFileHandler with logrotate, or log to standard error"
)
_ISOLATED: Final = "tenantfair_worker_events_total", (("event", "isolated"),)
_NEVER_STARTED: Final = (
    "before it had started. Each process runs the command line again. If the project can be set up only"
    ' once, as under a lock, start the worker with call_command("tenantfair_worker")'
)


@dataclass(slots=True)
class _Member:
    """One of the N workers, or the reserve, through all its restarts."""

    number: int
    child: Child | None = None
    # Retiring workers that still wait for their tasks, oldest first.
    predecessors: list[Child] = field(default_factory=list)
    settlers: dict[Child, Death] = field(default_factory=dict)
    failures: int = 0
    start_at: float = 0.0
    healthy_at: float = -math.inf
    is_done: bool = False
    # Whether one of its workers has ever loaded the project.
    has_loaded: bool = False
    wants_reserve: bool = False
    phase: Phase = "stopped"

    def workers(self) -> list[Child]:
        return [*self.predecessors, *filter(None, [self.child])]

    def metrics_socket(self) -> socket.socket | None:
        recent = [each for each in self.workers() if time.monotonic() - each.reported_at < _VALID_SECONDS]
        return recent[-1].metrics_socket if recent else None


class Supervisor:
    """Runs `program` in children until stopped. `options` are those of `tenantfair_worker`.

    Without `processes` there is one worker, which gets the standard input. The command then ends when that
    worker chooses to, and `max_tasks` counts for it and its successors together.

    One more worker, the reserve, runs while the others ask for it. Only they can read the settings.
    """

    def __init__(self, program: Program, options: dict[str, Any]) -> None:
        self._program, self._options, self._began_at = program, options, time.monotonic()
        self._forwarded: list[int] = []
        self._is_single = options["processes"] is None
        self._lenders = [_Member(number + 1) for number in range(options["processes"] or 1)]
        self._reserve = _Member(RESERVE, is_done=True)
        self._members = [*self._lenders, self._reserve]
        self._board: IO[bytes] | None = None
        self._tasks_left: int | None = options["max_tasks"]
        # When the first and the second request to stop were passed on.
        self._stops: list[float] = []
        self._touch_at = 0.0
        self._has_warned_of_logs = False
        self._codes: set[int] = set()
        self._records: deque[logging.LogRecord] = deque()
        # The counters of the children that have ended, and of all. The metrics thread reads the latter.
        self._ended: Counter[Any] = Counter()
        self._totals: Counter[Any] = Counter()

    def prepare_replacement(self) -> Callable[[], NoReturn]:
        """Return a function that goes on in a new interpreter, which frees the project's memory.

        The process keeps its id, and signals stay pending from now until then.
        """
        self._forwarded = project_signals()
        file = open_shared_file()
        pickle.dump(self, file)
        file.seek(0)
        command, environment, _ = without_project(__name__)
        # The original arguments are for `ps` and `pgrep`.
        arguments = [*command, str(file.fileno()), *sys.argv]
        hold_signals(*self._forwarded)

        def replace() -> NoReturn:
            os.set_inheritable(file.fileno(), True)
            os.execve(command[0], arguments, environment)  # noqa: S606

        return replace

    def run(self, *, owns_process: bool = False) -> int:
        """Supervise until no child runs or will be started, and return the most serious exit code."""
        self._requests = StopRequests()
        with ExitStack() as stack:
            stack.callback(self._close)
            stack.enter_context(self._requests)
            if owns_process:
                logging.getLogger("tenantfair.worker").addFilter(self._keep_for_worker)
                if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL and os.getpid() != 1:  # PID 1 ignores it
                    signal.signal(signal.SIGHUP, lambda *_: self._requests.pass_on(1))
                for number in self._forwarded:
                    signal.signal(number, self._forward)
                release_signals(*self._forwarded)
            self._serve_metrics(stack)
            while self._check():
                self._requests.wait(_CHECK_SECONDS)
                if owns_process or os.getpid() == 1:
                    reap(self._children())
        by_severity = (EXIT_UNFIT, EXIT_FORCED, EXIT_UNDRAINED)
        return next((code for code in by_severity if code in self._codes), EXIT_DRAINED)

    def _serve_metrics(self, stack: ExitStack) -> None:
        if address := self._options["metrics_port"]:
            from tenantfair.worker.system import metrics_server  # noqa: PLC0415 - large, and seldom needed

            sockets = {member.number: member.metrics_socket for member in self._members}
            workers = metrics_server.Workers(lambda: self._totals, sockets, has_labels=not self._is_single)
            try:
                stack.callback(metrics_server.MetricsServer(*address, workers).stop)
            except OSError as error:
                log.critical("process_unfit", "%s", error)
                self._stop_with(EXIT_UNFIT)

    def _close(self) -> None:
        for child in self._children():
            child.close()
            child.file.close()
        if self._board:
            self._board.close()
        self._requests.close()
        self._print_records(math.inf)

    def _children(self) -> list[Child]:
        return [child for member in self._members for child in (*member.workers(), *member.settlers)]

    def _forward(self, number: int, _: object) -> None:
        for child in self._children():
            if child.tables:
                child.process.send_signal(number)

    def _stop_with(self, code: int) -> None:
        self._codes.add(code if code in (EXIT_DRAINED, EXIT_UNDRAINED, EXIT_UNFIT) else EXIT_FORCED)
        self._requests.pass_on(1)

    def _check(self) -> bool:
        """Pass on signals, look after each child, and return whether any is left to supervise."""
        while len(self._stops) < min(self._requests.count, 2):
            self._stops.append(time.monotonic())
            for child in self._children():
                child.send(len(self._stops))
        if self._stops[1:] and time.monotonic() > self._stops[1] + _FORCED_SECONDS:
            self._stop_with(EXIT_FORCED)
            return False
        for member in self._members:
            for child in member.workers():
                self._check_worker(member, child)
            for child in list(member.settlers):
                self._check_settler(member, child)
            if not self._requests.count:
                self._tend_reserve()
                self._make_room(member)
                self._fill(member)
        children = self._children()
        self._totals = sum((Counter(child.report.counters) for child in children), self._ended.copy())
        self._touch_health_file()
        self._print_records(time.time() - _RELAY_SECONDS)
        return bool(children) or not (self._requests.count or all(member.is_done for member in self._members))

    def _check_worker(self, member: _Member, child: Child) -> None:
        # In this order, so that the last report of a worker that has ended is read.
        code, now, was_healthy = child.process.poll(), time.monotonic(), child.report.is_healthy
        if child.receive() and child is member.child:
            member.has_loaded = True
            if child.report.is_healthy or was_healthy or now - child.started_at > _VALID_SECONDS:
                member.healthy_at = now if child.report.is_healthy else -math.inf
            if child.tables:
                member.wants_reserve = child.report.wants_reserve
            is_pair = self._is_single and not (self._reserve.is_done or self._options["reload"])
            if is_pair and child.report.drain_deadline is not None:
                self._requests.pass_on(1)  # the two stand for one worker, whose drain ends the command
            if child.report.awaits_others and not self._must_await_others(child):
                child.send("others done")
            self._warn_of_shared_logs(child.report)
            while self._records and code is None and not child.report.is_finished:
                child.send(self._records.popleft())
        if code is not None:
            self._judge(member, child, code)
        elif child.killed_as:
            child.process.kill()
        elif cause := child.reason_to_kill(min(self._stops, default=math.inf)):
            child.killed_as = cause
            child.process.send_signal(DUMP_SIGNAL)
            what = "holds the GIL past a time limit, a cancellation or FREEZE_TIMEOUT"
            why = f"a task {what}" if cause == "frozen" else "it has not drained in time"
            log.error("process_killed", "Worker process %d is killed: %s", child.pid, why)

    def _must_await_others(self, child: Child) -> bool:
        """Return whether the command is ending, and only other workers still have runs."""
        is_ending = self._requests.count == 1 or (self._options["batch"] and not self._requests.count)
        busy = [each for each in self._children() if any(table.rows() for table in each.tables)]
        return bool(is_ending and busy and child not in busy)

    def _warn_of_shared_logs(self, report: Report) -> None:
        if self._has_warned_of_logs or not report.rotating_files:
            return
        if len(self._children()) > 1 or report.has_pool or report.counters.get(_ISOLATED):
            self._has_warned_of_logs = True
            log.warning("settings_doubtful", _SHARED_LOGS, ", ".join(report.rotating_files))

    def _judge(self, member: _Member, child: Child, code: int) -> None:
        """Decide what the end of a worker means for its runs, for its member and for the command."""
        is_current, report = child is member.child, child.report
        self._clear_away(member, child)
        facts = Exit(
            code=code,
            is_asked_to_stop=bool(self._requests.count),
            has_reported=child.has_reported,
            has_begun=bool(child.tables),
            is_finished=report.is_finished,
            had_predecessor=child.had_predecessor,
            is_unloaded_reserve=member is self._reserve and not member.has_loaded,
            is_only_worker=self._is_single and is_current,
            reloads=self._options["reload"],
            wants_successor=report.wants_successor and self._tasks_left != 0,
            is_incomplete=report.is_incomplete,
        )
        ended = f"Worker process {child.pid} {describe_exit(code)}"
        may_end = self._is_single or self._options["batch"]
        match ending_of(facts):
            case Ending.ASKED_TO_STOP:
                # Before and after its work, a worker has no handler for a signal that all processes get.
                is_harmless = (code == -signal.SIGTERM) if child.tables else (code < 0)
                self._stop_with(EXIT_DRAINED if is_harmless else EXIT_UNDRAINED if child.killed_as else code)
            case Ending.CLASHED:
                self._back_off(member, f"{ended} {_BESIDE_PREDECESSOR}")
            case Ending.RESERVE_UNFIT:
                self._stop_with(code or EXIT_FORCED)
                log.critical("process_unfit", "%s %s", ended, _BESIDE_LENDER)
            case Ending.NEVER_STARTED if may_end and member is not self._reserve:
                member.is_done = True
                self._codes.add(EXIT_FORCED)
                log.critical("process_unfit", "%s %s", ended, _NEVER_STARTED)
            case Ending.NEVER_STARTED:
                self._back_off(member, f"{ended} {_NEVER_STARTED}")
            case Ending.RECYCLED:
                self._count("recycled")
                member.failures, member.healthy_at = 0, time.monotonic()
            case Ending.DRAINED:
                member.is_done |= is_current and may_end
            case Ending.INCOMPLETE:
                member.is_done = True
                self._codes.add(code)
            case Ending.FINAL:
                self._stop_with(code)
                if not self._is_single:
                    log.critical("process_unfit", "%s; all are stopped", ended)
            case Ending.CRASHED:
                self._note_crash(member, child)
                self._back_off(member, f"{ended} {_BESIDE_LENDER}" if facts.is_unloaded_reserve else ended)

    def _clear_away(self, member: _Member, child: Child) -> None:
        """Take a worker that has ended from its member, and have the runs that it has left settled."""
        child.close()
        report = child.report
        self._ended.update(report.counters)
        if any(table.rows() for table in child.tables) and not self._stops[1:]:
            cause = child.killed_as or ("stopped" if report.is_finished else "crashed")
            self._settle(member, child.file, Death(cause, time.monotonic(), report))
            self._resume_batch(member)
        else:
            child.file.close()
        if child is member.child:
            self._vacate(member, child)
        else:
            member.predecessors.remove(child)
            if member is self._reserve:
                self._resume_batch(member)

    def _note_crash(self, member: _Member, child: Child) -> None:
        self._count("crashed")
        # A task's crash does not repeat, because its tenant is isolated now.
        had_tasks = any(table.running() for table in child.tables)
        if had_tasks or time.monotonic() - child.started_at > _LONGEST_BACKOFF:
            member.failures = 0
        if self._tasks_left == 0:
            self._codes.add(EXIT_UNDRAINED if child.killed_as else EXIT_FORCED)

    def _resume_batch(self, member: _Member) -> None:
        """Have a worker look for the runs that one of `member` has left behind."""
        if self._options["batch"]:
            (self._lenders[0] if member is self._reserve else member).is_done = False

    def _tend_reserve(self) -> None:
        """Let the reserve start when a worker asks for it, and finish when none does any more."""
        reserve = self._reserve
        is_wanted = any(member.wants_reserve and not member.is_done for member in self._lenders)
        if reserve.child and not (is_wanted or reserve.is_done):
            reserve.child.send("finish")
        reserve.is_done = not is_wanted

    def _settle(self, member: _Member, file: IO[bytes], death: Death) -> None:
        try:
            settler = Child(self._program, Settle(options=self._options, death=death), file, has_input=False)
        except OSError as error:
            _end_settling(file, death)
            log.error("settling_failed", "The runs of a dead worker go on when their leases end: %s", error)
        else:
            member.settlers[settler] = death

    def _check_settler(self, member: _Member, settler: Child) -> None:
        code = settler.process.poll()
        settler.receive()
        if code is None:
            if time.monotonic() > member.settlers[settler].at + SETTLING_SECONDS:
                settler.process.kill()
            return
        settler.close()
        self._ended.update(settler.report.counters)
        death = member.settlers.pop(settler)
        if code == -signal.SIGTERM:  # a process manager has signalled every process
            self._settle(member, settler.file, death)
            return
        _end_settling(settler.file, death)
        if code != EXIT_DRAINED or not settler.has_reported:
            message = "Not all runs of worker %s were settled; they go on when their leases end"
            if not settler.has_reported:
                message += f". The process for that has not started. {LOADED_BESIDE}"
            log.error("settling_failed", message, death.report.worker_id)

    def _make_room(self, member: _Member) -> None:
        """Let a retiring worker go on beside a successor, and bound the number of those that do."""
        if (child := member.child) is None or time.monotonic() - child.retiring_since < _OVERLAP_SECONDS:
            return
        damaged = [
            each for each in member.workers() if each.report.is_damaged and not each.report.must_finish
        ]
        if len(damaged) > _MOST_DAMAGED:
            if not damaged[0].is_dismissed:
                damaged[0].is_dismissed = True
                damaged[0].send("retire")
        # Each predecessor still has a task, so this many leave no thread free.
        elif len(member.predecessors) < child.report.concurrency and not (
            self._is_single and child.report.tasks_left == 0
        ):
            member.predecessors.append(child)
            child.send("replaced")
            self._vacate(member, child)

    def _vacate(self, member: _Member, child: Child) -> None:
        member.child, member.phase = None, child.report.phase or member.phase
        if self._is_single and self._tasks_left is not None:
            # The last report of a worker that has crashed is out of date.
            left = max(self._tasks_left - int(sum(table[STARTS] for table in child.tables)), 0)
            self._tasks_left = child.report.tasks_left if child.report.wants_successor else left

    def _fill(self, member: _Member) -> None:
        member.is_done |= self._tasks_left == 0
        # After the settling, so that the new worker finds the guilty tenants isolated.
        if member.child or member.is_done or member.settlers or time.monotonic() < member.start_at:
            return
        try:
            self._board = self._board or open_shared_file()
            member.child = Child(
                self._program, self._work_of(member), open_shared_file(), has_input=self._is_single
            )
        except Exception as error:  # no process or no file can be had
            self._back_off(member, f"A worker process cannot be started: {error}")
            if isinstance(error, FileNotFoundError):  # the release has been deleted
                self._stop_with(EXIT_FORCED)
        else:
            member.child.had_predecessor = bool(member.predecessors)

    def _work_of(self, member: _Member) -> Work:
        worker_id, suffix = self._options["worker_id"], "" if self._is_single else f"-{member.number}"
        if member is self._reserve:
            suffix = "-reserve"
        own = {
            "worker_id": worker_id and worker_id[: LONGEST_WORKER_ID - len(suffix)] + suffix,
            "max_tasks": self._tasks_left,
            "health_file": None,
            "metrics_port": None,
        }
        return Work(
            options=self._options | own,
            number=member.number,
            phase=member.phase,
            supervisor_pid=os.getpid(),
            began_at=self._began_at,
            folder=self._program.folder,
            board=self._board.fileno() if self._board else None,
        )

    def _back_off(self, member: _Member, reason: str) -> None:
        member.failures += 1
        pause = backoff(member.failures + 2, longest=_LONGEST_BACKOFF)
        member.start_at = time.monotonic() + pause
        then = "" if member.child or self._tasks_left == 0 else f"; starting another in {pause:.1f} s"
        log.error("process_died", "%s%s", reason, then)

    def _count(self, event: str) -> None:
        self._ended["tenantfair_worker_events_total", (("event", event),)] += 1

    def _touch_health_file(self) -> None:
        now, path = time.monotonic(), self._options["health_file"]
        if path is None or now < self._touch_at:
            return
        if all(member.is_done or now - member.healthy_at < _VALID_SECONDS for member in self._members):
            self._touch_at = now + _TOUCH_SECONDS
            try:
                path.touch()
            except OSError as error:
                log.error("health_file_failed", "The health file cannot be touched: %s", error)

    def _keep_for_worker(self, record: logging.LogRecord) -> bool:
        """Take a record out of this process's logging. Only a worker has the project's handlers."""
        self._records.append(record)
        return False

    def _print_records(self, before: float) -> None:
        while self._records and self._records[0].created < before:
            logging.StreamHandler().handle(self._records.popleft())


def _end_settling(file: IO[bytes], death: Death) -> None:
    """Tell the dead worker's watchdogs to renew its leases no longer, and close its file."""
    with file:
        for table in death.report.tables(file.fileno()).values():
            table[IS_SETTLED] = True


def main() -> None:
    """Go on after `Supervisor.prepare_replacement()`."""
    with open(int(sys.argv[1]), "rb") as file:
        supervisor: Supervisor = pickle.load(file)  # noqa: S301 - from this process
    sys.exit(supervisor.run(owns_process=True))
