"""The watchdog process, which renews leases while a task holds the GIL. It runs without Django.

It reads its configuration as one line of JSON. Further lines are parameters for the next connection. It
renews if the worker's last renewal is more than one and a half intervals old and the worker has used CPU time
since the last check, and connects only then. For a supervisor, which has no connection, it also notes when a
frozen worker has lost a run, and renews the leases of a dead worker until its runs are settled.

Most watchdogs never act, so psutil and psycopg are imported only when one does. That saves megabytes in each.
"""

import json
import os
import selectors
import signal
import sys
import time
from contextlib import suppress
from typing import Any

from tenantfair.worker.system.lease_table import (
    ALIVE_AT,
    FROZEN_SECONDS,
    IS_SETTLED,
    KNOWN_LOST,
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
        # The worker's CPU time at the last check of this silence, and when the next renewal is due.
        self._used: float | None = None
        self._due = 0.0

    def run(self, lines: _Lines) -> None:
        step = min(self._given["interval"] / 4, _CHECK_SECONDS)
        while lines.wait(step) and os.getppid() == self._worker:
            while lines.pending:
                self._params = json.loads(lines.pending.pop(0))
            if self._given["supervisor"]:
                self._check_freeze()
            self._renew_if_silent()
        if rows := self._table.rows():
            from tenantfair.utils import process_table

            # The worker has died, and may have no supervisor to clean up.
            process_table.kill_led_by({row.group for row in rows if row.group})
            process_table.kill_marked(*self._given["leftovers"])
            if self._given["supervisor"]:
                self._renew_until_settled(rows)

    def _renew_if_silent(self) -> None:
        interval, now = self._given["interval"], time.monotonic()
        if now - self._table[RENEWED_AT] <= _SILENCE * interval:
            self._used = None
        elif now >= self._due and (rows := self._table.rows()):
            from tenantfair.utils.process_table import cpu_time

            before, self._used = self._used, cpu_time(self._worker)
            if before not in (None, self._used):
                self._due = now + interval
                self._query(self._given["sql"], rows)

    def _renew_until_settled(self, rows: list[Row]) -> None:
        """Keep the leases for the settler, which may need longer to load the project than they have left."""
        interval, deadline = self._given["interval"], time.monotonic() + SETTLING_SECONDS
        due = self._table[RENEWED_AT] + _SILENCE * interval
        while time.monotonic() < deadline and self._has_supervisor() and not self._table[IS_SETTLED]:
            if time.monotonic() >= due:
                due = time.monotonic() + interval
                self._query(self._given["sql"], rows)
            time.sleep(_CHECK_SECONDS / 5)

    def _has_supervisor(self) -> bool:
        from tenantfair.utils.process_table import read

        return read(self._given["supervisor"]) is not None

    def _check_freeze(self) -> None:
        if time.monotonic() - self._table[ALIVE_AT] < FROZEN_SECONDS:
            self._table[LOST_AT] = 0.0
        elif not self._has_supervisor():
            # The command was killed. Its worker cannot notice that, and would keep its leases for ever.
            os.killpg(self._worker, signal.SIGKILL)
        elif not self._table[LOST_AT]:
            running = [row for row in self._table.running() if row.deadline != KNOWN_LOST]
            held = self._query(self._given["held_sql"], running)
            if held is not None and len(held) < len(running):
                self._table[LOST_AT] = time.monotonic()

    def _query(self, sql: str, leases: list[Row]) -> list[Any] | None:
        """Run a statement on `leases` and return its rows; None if it has failed."""
        if not leases:
            return []
        import psycopg

        from tenantfair.db.deadlines import Deadline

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
