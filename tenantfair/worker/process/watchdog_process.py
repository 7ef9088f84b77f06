"""Watchdog process: renews leases while a task holds the GIL. Runs as a script.

It reads its configuration as one line of JSON, then checks the shared table once per heartbeat interval.
Further lines are parameters for the next connection. It renews only if the worker's last renewal is more than
one and a half intervals old and the worker has used CPU time since the last check. It connects when that
first happens, and exits when its input closes or its parent process changes. If the worker has died, it
kills the processes that its tasks have started, and gives back the leases that were waiting for a thread.

Renewals are fenced by run id and claim token: a stale or half written row of the table renews nothing.

If the worker owns its process, the watchdog also ends it when it is still frozen `STOP_GRACE` after a task's
time limit or cancellation, or after `FREEZE_TIMEOUT`. Only then is Django set up here, to record the outcomes
in the worker's place. Then, and when the worker dies, it isolates the tenants whose tasks were running.
A worker has a watchdog for each database. The one that ends it tells the others; each records its own runs.
"""

import json
import math
import mmap
import multiprocessing.connection
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple
from uuid import UUID

# The table: the times of the last renewal and of the last sign of life, then a row for each lease.
TIME = struct.Struct("=d")
RENEWED_AT, ALIVE_AT = 0, TIME.size
ROW = struct.Struct("=16s16sd")
DEADLINE_AT = ROW.size - TIME.size
# In place of a deadline: the lease has not had a thread.
UNSTARTED = -1.0
# Makes a frozen worker replace its process: a signal that hardly any program uses. Windows has no watchdog.
REPLACE_SIGNAL = getattr(signal, "SIGVTALRM", signal.SIGTERM)

# After how many heartbeat intervals without a renewal the watchdog renews.
_SILENCE = 1.5
_CHECK_SECONDS = 0.5
_FROZEN_CHECKS = 3
# A process closes its pipes a moment before it has ended.
_EXIT_SECONDS = 0.2
_SIGNAL_SECONDS = 0.001
_REPLACE_SECONDS = 10.0


class _Row(NamedTuple):
    run_id: UUID
    token: UUID
    # Infinity for a task without a time limit, 0 for one that has ended or is isolated, or `UNSTARTED`.
    deadline: float


def row_start(row: int) -> int:
    """Return the offset of a row in the table."""
    return 2 * TIME.size + row * ROW.size


def main() -> None:
    """Read the configuration, and watch the worker for as long as it lives."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    lines = _Lines(sys.stdin.fileno())
    while lines.open and not lines.pending:
        lines.read()
    if lines.pending:
        watch = _Watch(json.loads(lines.pending.pop(0)), lines)
        watch.run()
        if watch.has_died_at_work():
            watch.kill_leftovers()
            watch.give_back_unstarted()


class _Lines:
    """Reads the worker's lines without a buffer, so that `wait()` sees all unread input."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.open = True
        self.pending: list[bytes] = []
        self._rest = b""

    def read(self) -> None:
        """Wait for input and read it, or record that the worker has closed its end."""
        received = os.read(self._descriptor, 65_536)
        self.open = bool(received)
        *lines, self._rest = (self._rest + received).split(b"\n")
        self.pending += lines

    def wait(self, seconds: float) -> bool:
        """Read what arrives within `seconds`, and return whether the worker's end is still open."""
        if multiprocessing.connection.wait([self._descriptor], seconds):
            self.read()
        return self.open


class _Watch:
    """Renews the leases of one worker while it is frozen, and ends it if a task is overdue."""

    def __init__(self, configuration: dict[str, Any], lines: _Lines) -> None:
        self._lines = lines
        self._worker: int = configuration["worker"]
        self._interval: float = configuration["interval"]
        self._params: dict[str, Any] = configuration["params"]
        self._settings: dict[str, str] = configuration["settings"]
        self._deadline: float = configuration["deadline"]
        self._sql: str = configuration["sql"]
        self._held_sql: str = configuration["held_sql"]
        self._mark_sql: str = configuration["mark_sql"]
        self._spare_sql: str = configuration["spare_sql"]
        self._ending: dict[str, Any] = configuration["ending"] or {}
        self._worker_id: str = configuration["worker_id"]
        self._leftovers: tuple[str, int] = configuration["leftovers"]
        self._alive_at = 0.0
        self._silent_checks = 0
        # When this process first saw that a claim token is lost, and that the supervisor is gone.
        self._lost_at: dict[UUID, float] = {}
        self._orphaned_at = math.inf
        size = row_start(configuration["rows"])
        self._table = mmap.mmap(configuration["table"], size, access=mmap.ACCESS_READ)
        self._connection: Any = None
        self._failing = False
        # Import from the same path as the worker.
        sys.path[:] = configuration["path"]

    def run(self) -> None:
        self._watch()
        shared_file = self._ending.get("shared_file")
        if shared_file is not None and os.fstat(shared_file).st_size and self._rows():
            # Another watchdog has ended the worker.
            self._query(self._sql)
            self._record_outcomes(self._load_settle(), self._rows(), self._blame())
        elif self._ending and (self._running() or shared_file is not None):
            # The worker has died. Its leases expire as if this process had died too.
            self._mark(self._running(), "suspected")
            begun = [row for row in self._rows() if row.deadline != UNSTARTED]
            self._query(self._spare_sql, [row for row in begun if not self._is_alone(row)])

    def _watch(self) -> None:
        used = cpu_time(self._worker)
        due = time.monotonic() + self._interval
        while os.getppid() == self._worker:
            while self._lines.pending:
                self._params = json.loads(self._lines.pending.pop(0))
            pause = min(max(0.0, due - time.monotonic()), _CHECK_SECONDS if self._ending else math.inf)
            if not self._lines.wait(pause):
                return
            if self._ending and self._must_end():
                self._end_worker()
            if time.monotonic() < due:
                continue
            due = time.monotonic() + self._interval
            before, used = used, cpu_time(self._worker)
            if time.monotonic() - self._time(RENEWED_AT) > _SILENCE * self._interval and used != before:
                self._query(self._sql)

    def has_died_at_work(self) -> bool:
        """Return whether the worker's process has ended while it held leases."""
        if not self._rows():
            return False
        if os.getppid() == self._worker:
            time.sleep(_EXIT_SECONDS)
        return os.getppid() != self._worker

    def kill_leftovers(self) -> None:
        """Kill the processes that the worker's tasks have started."""
        from tenantfair.process_table import kill_marked  # noqa: PLC0415 - needs the worker's path

        kill_marked(*self._leftovers)

    def give_back_unstarted(self) -> None:
        """Give back the leases of a dead worker that have had no thread, so that they spend no start."""
        if unstarted := [row for row in self._rows() if row.deadline == UNSTARTED]:
            self._query(self._sql, unstarted)
            self._record_outcomes(self._load_settle(), unstarted, set())

    def _must_end(self) -> bool:
        """Return whether the worker is frozen, either for too long or with a task past its grace period."""
        now, grace = time.monotonic(), float(self._ending["grace"])
        before, self._alive_at = self._alive_at, self._time(ALIVE_AT)
        # Count checks and not time: if the whole container was paused, the worker is not frozen.
        self._silent_checks = self._silent_checks + 1 if self._alive_at == before else 0
        if self._silent_checks < _FROZEN_CHECKS or is_stopped(self._worker):
            self._lost_at.clear()
            return False
        running = self._running()
        if (held := self._query(self._held_sql)) is not None:
            for token in {row.token for row in running} - {token for (token,) in held}:
                self._lost_at.setdefault(token, now)
        if self._ending["supervisor"] is not None and not exists(self._ending["supervisor"]):
            self._orphaned_at = min(self._orphaned_at, now)
        stops = (min(row.deadline, self._lost_at.get(row.token, math.inf)) for row in running)
        end = min([self._orphaned_at, *stops]) + grace
        return now > min(end, self._alive_at + float(self._ending["freeze_timeout"]))

    def _end_worker(self) -> None:
        """End the worker's process, and then record an outcome for each of its runs."""
        # Before the worker ends, so that its leases do not run out while Django starts.
        self._query(self._sql)
        settle = self._load_settle()
        self._query(self._sql)
        if self._time(ALIVE_AT) != self._alive_at:
            return  # it runs again, and stops its tasks by itself
        self._print(
            "a task holds the GIL past a time limit, a cancellation or FREEZE_TIMEOUT; ending the process"
        )
        # Before a successor can claim.
        guilty = self._blame()
        if self._ending["shared_file"] is not None:
            os.write(self._ending["shared_file"], b".")
        self.kill_leftovers()
        if self._ending["supervisor"] is None:
            from tenantfair.process_table import kill_forks  # noqa: PLC0415 - needs the worker's path

            kill_forks(self._worker, since=os.getpid())
            # The worker's end of the pipe closes when its process is replaced.
            give_up_at = time.monotonic() + _REPLACE_SECONDS
            while self._lines.wait(_SIGNAL_SECONDS) and time.monotonic() < give_up_at:
                self._signal(REPLACE_SIGNAL)
        if self._lines.open:
            self._signal(signal.SIGKILL)
        self._record_outcomes(settle, self._rows(), guilty)

    def _blame(self) -> set[UUID]:
        """Mark the tenants of a frozen worker's tasks, and return the tokens of those that have timed out.

        Any task may hold the GIL. So a time limit that passed during the freeze counts only for a task that
        was alone.
        """
        now, running = time.monotonic(), self._running()
        guilty = [
            row for row in running if row.deadline <= (now if self._is_alone(row) else self._time(ALIVE_AT))
        ]
        for row in running:
            self._mark([row], "blocked" if row in guilty or self._is_alone(row) else "suspected")
        return {row.token for row in guilty}

    def _is_alone(self, row: _Row) -> bool:
        """Return whether no other task ran in the worker. Those of other databases are not known here."""
        return self._ending["shared_file"] is None and all(other == row for other in self._running())

    def _mark(self, rows: list[_Row], harm: str) -> None:
        # One at a time, so that a locked tenant does not keep the others from being marked.
        for row in rows:
            self._query(self._mark_sql, [row], **self._ending["marks"][harm])

    def _record_outcomes(
        self, settle: Callable[..., None] | None, rows: list[_Row], guilty: set[UUID]
    ) -> None:
        """Record an outcome for each of the ended worker's `rows`, and exit."""
        if settle is not None:
            held = {row.token: row.run_id for row in rows}
            settle(held, guilty, using=self._ending["using"], worker_id=self._worker_id)
        sys.stderr.flush()
        os._exit(0)  # threads that the host's code has started must not keep this process

    def _load_settle(self) -> Callable[..., None] | None:
        try:
            import django  # noqa: PLC0415 - most watchdogs never need it

            django.setup()
            from tenantfair.worker.process.frozen import settle  # noqa: PLC0415
        except Exception as error:  # the host's settings and apps may raise anything
            self._print(f"Django cannot be set up, so runs go on when their leases end: {error!r}")
            return None
        return settle

    def _signal(self, number: int) -> None:
        if os.getppid() == self._worker:
            # A supervisor's child leads a process group, with whatever its tasks have started.
            (os.kill if self._ending["supervisor"] is None else os.killpg)(self._worker, number)

    def _query(self, sql: str, leases: list[_Row] | None = None, **params: Any) -> list[Any] | None:
        """Run a statement on `leases`, by default all, and return its rows; None if it has failed."""
        leases = self._rows() if leases is None else leases
        if not leases:
            return []
        import psycopg  # noqa: PLC0415 - most watchdogs never connect

        from tenantfair.db.deadlines import Deadline  # noqa: PLC0415

        try:
            if self._connection is None:
                self._connection = psycopg.connect(**self._params, autocommit=True, prepare_threshold=None)
            cursor = psycopg.ClientCursor(self._connection)
            # One message, so one transaction: nothing stays set in a session that a pooler shares.
            setup = [
                cursor.mogrify("SELECT set_config(%s, %s, true);", pair) for pair in self._settings.items()
            ]
            params |= {"run_id": [row.run_id for row in leases], "claim_token": [row.token for row in leases]}
            with Deadline(lambda: self._connection, self._deadline):
                cursor.execute("\n".join([*setup, cursor.mogrify(sql, params)]))
            while cursor.nextset():
                pass
        except psycopg.Error as error:
            if not self._failing:
                self._print(str(error))
            self._failing = True
            if self._connection is not None:
                self._connection.close()
                self._connection = None
            return None
        self._failing = False
        return cursor.fetchall() if cursor.description else []

    def _running(self) -> list[_Row]:
        """Return the rows whose tasks run in the worker's own process."""
        return [row for row in self._rows() if row.deadline > 0]

    def _rows(self) -> list[_Row]:
        return [
            _Row(UUID(bytes=run_id), UUID(bytes=token), deadline)
            for run_id, token, deadline in ROW.iter_unpack(self._table[row_start(0) :])
            if any(token)
        ]

    def _time(self, offset: int) -> float:
        return float(TIME.unpack_from(self._table, offset)[0])

    def _print(self, message: str) -> None:
        with suppress(OSError):
            print(f"tenantfair watchdog of worker {self._worker}: {message}", file=sys.stderr, flush=True)  # noqa: T201


def cpu_time(pid: int) -> str:
    """Return the CPU time that a process has used, in the system's own format."""
    return _status(pid, slice(11, 13), "time")


def is_stopped(pid: int) -> bool:
    """Return whether a signal or a debugger has stopped a process."""
    return _status(pid, slice(1), "state").startswith(("T", "t"))


def exists(pid: int) -> bool:
    """Return whether a process exists and has not ended."""
    return _status(pid, slice(1), "state")[:1] not in ("", "Z", "X")


def _status(pid: int, fields: slice, keyword: str) -> str:
    """Return `fields` of /proc/PID/stat, counted from the state; without that file, `keyword` of ps."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
            # The name, in parentheses, may hold anything.
            return " ".join(stat.read().rpartition(")")[2].split()[fields])
    except OSError:
        command = ["ps", "-o", f"{keyword}=", "-p", str(pid)]
        with suppress(OSError):  # a small image has no ps
            return subprocess.run(command, check=False, capture_output=True, text=True).stdout.strip()  # noqa: S603
        return ""


if __name__ == "__main__":
    main()
