"""The watchdog process, which renews leases while a task holds the GIL. It runs without Django.

It reads its configuration as one line of JSON. Further lines are parameters for the next connection. It
renews if the worker's last renewal is more than one and a half intervals old and the worker has used CPU time
since the last check, and connects only then. For a supervisor, which has no connection, it also notes when a
frozen worker has lost a run, and renews the leases of a dead worker until its runs are settled.
"""

import json
import os
import selectors
import signal
import sys
import time
from contextlib import suppress
from typing import Any

from tenantfair import process_table
from tenantfair.worker.system.lease_table import (
    ALIVE_AT,
    FROZEN_SECONDS,
    IS_SETTLED,
    LOST_AT,
    RENEWED_AT,
    SETTLING_SECONDS,
    LeaseTable,
    Row,
)

# After how many heartbeat intervals without a renewal the watchdog renews.
_SILENCE = 1.5
_CHECK_SECONDS = 0.5


def main() -> None:
    """Read the configuration, and watch the worker for as long as it lives."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    lines = _Lines(sys.stdin.fileno())
    while lines.open and not lines.pending:
        lines.read()
    if lines.pending:
        _Watch(json.loads(lines.pending.pop(0))).run(lines)


class _Lines:
    """Reads the worker's lines without a buffer, so that `wait()` sees all unread input."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        # Not `multiprocessing.connection.wait()`, whose imports take megabytes in each watchdog.
        self._selector = selectors.PollSelector()
        self._selector.register(descriptor, selectors.EVENT_READ)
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
        if self._selector.select(seconds):
            self.read()
        return self.open


class _Watch:
    """Renews the leases of one worker while it is frozen."""

    def __init__(self, given: dict[str, Any]) -> None:
        self._given = given
        self._worker: int = given["worker"]
        self._params: dict[str, Any] = given["params"]
        self._table = LeaseTable(*given["table"])
        self._connection: Any = None
        self._failing = False

    def run(self, lines: _Lines) -> None:
        interval, used = self._given["interval"], cpu_time(self._worker)
        due = time.monotonic() + interval
        while lines.wait(min(due - time.monotonic(), _CHECK_SECONDS)) and os.getppid() == self._worker:
            while lines.pending:
                self._params = json.loads(lines.pending.pop(0))
            if self._given["supervisor"]:
                self._check_freeze()
            if time.monotonic() >= due:
                due = time.monotonic() + interval
                before, used = used, cpu_time(self._worker)
                if time.monotonic() - self._table[RENEWED_AT] > _SILENCE * interval and used != before:
                    self._query(self._given["sql"], self._table.rows())
        if rows := self._table.rows():
            # The worker has died, and may have no supervisor to clean up.
            process_table.kill_led_by({row.group for row in rows if row.group})
            process_table.kill_marked(*self._given["leftovers"])
            if self._given["supervisor"]:
                self._renew_until_settled(rows)

    def _renew_until_settled(self, rows: list[Row]) -> None:
        """Keep the leases for the settler, which may need longer to load the project than they have left."""
        interval, deadline = self._given["interval"], time.monotonic() + SETTLING_SECONDS
        due = self._table[RENEWED_AT] + _SILENCE * interval
        while (
            time.monotonic() < deadline and exists(self._given["supervisor"]) and not self._table[IS_SETTLED]
        ):
            if time.monotonic() >= due:
                due = time.monotonic() + interval
                self._query(self._given["sql"], rows)
            time.sleep(_CHECK_SECONDS / 5)

    def _check_freeze(self) -> None:
        if time.monotonic() - self._table[ALIVE_AT] < FROZEN_SECONDS:
            self._table[LOST_AT] = 0.0
        elif not exists(self._given["supervisor"]):
            # The command was killed. Its worker cannot notice that, and would keep its leases for ever.
            os.killpg(self._worker, signal.SIGKILL)
        elif not self._table[LOST_AT]:
            held = self._query(self._given["held_sql"], running := self._table.running())
            if held is not None and len(held) < len(running):
                self._table[LOST_AT] = time.monotonic()

    def _query(self, sql: str, leases: list[Row]) -> list[Any] | None:
        """Run a statement on `leases` and return its rows; None if it has failed."""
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
                cursor.mogrify("SELECT set_config(%s, %s, true);", pair)
                for pair in self._given["settings"].items()
            ]
            params = {"run_id": [row.run_id for row in leases], "claim_token": [row.token for row in leases]}
            with Deadline(lambda: self._connection, self._given["deadline"]):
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

    def _print(self, message: str) -> None:
        with suppress(OSError):
            print(f"tenantfair watchdog of worker {self._worker}: {message}", file=sys.stderr, flush=True)  # noqa: T201


def cpu_time(pid: int) -> str:
    """Return the CPU time that a process has used, in the system's own format."""
    return _status(pid, slice(11, 13), "time")


def is_stopped(pid: int) -> bool:
    """Return whether a signal or a debugger has stopped a process."""
    return _status(pid, slice(1), "state").startswith(("T", "t"))


def wants_cpu(pid: int) -> bool:
    """Return whether a process's main thread runs, or waits for the CPU."""
    return _status(pid, slice(1), "state").startswith("R")


def exists(pid: int) -> bool:
    """Return whether a process exists and has not ended."""
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return not process_table.EXISTS or process_table.read(pid) is not None


def _status(pid: int, fields: slice, keyword: str) -> str:
    """Return `fields` of /proc/PID/stat, counted from the state; without that file, `keyword` of ps."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
            # The name, in parentheses, may hold anything.
            return " ".join(stat.read().rpartition(")")[2].split()[fields])
    except OSError:
        import subprocess  # noqa: PLC0415 - it takes memory, and Linux does not need it

        command = ["ps", "-o", f"{keyword}=", "-p", str(pid)]
        with suppress(OSError):  # a small image has no ps
            return subprocess.run(command, check=False, capture_output=True, text=True).stdout.strip()  # noqa: S603
        return ""
