"""The worker's side of the watchdog: a small process that renews leases while this one cannot.

A C call that holds the GIL stops every thread here, the heartbeat included, so healthy work would lose its
leases. The worker therefore writes its leases and the time of their last renewal into a table in shared
memory. `watchdog_process` renews them when that time is stale and this process still uses CPU time. A
stopped or deadlocked worker uses none, so its leases expire as they should (decision 0006).
"""

from __future__ import annotations

import json
import logging
import os
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from tenantfair.claim.records import Lease
from tenantfair.sql import load
from tenantfair.telemetry.logs import EventLog
from tenantfair.utils import process_table
from tenantfair.worker.system import watchdog_process
from tenantfair.worker.system.commands import without_project
from tenantfair.worker.system.lease_table import ALIVE_AT, RENEWED_AT, LeaseTable
from tenantfair.worker.system.shared_files import open_shared_file


class Watchdog:
    """Starts the watchdog process and writes its table: a supervisor's, or else a new one of `rows`."""

    def __init__(
        self,
        *,
        rows: int,
        interval: float,
        params: Callable[[], Mapping[str, Any]],
        session_settings: Mapping[str, str] | None = None,
        deadline_seconds: float = 10.0,
        table: LeaseTable | None = None,
        supervisor: int | None = None,
        worker_id: str,
    ) -> None:
        self._interval = interval
        self._params = params
        self._session_settings = dict(session_settings or {})
        self._deadline_seconds = deadline_seconds
        self._supervisor = supervisor
        self.log = EventLog(logging.getLogger("tenantfair.worker"), worker_id=worker_id)
        self._process: subprocess.Popen[bytes] | None = None
        # The connection parameters last sent to the process, and when to compare them again.
        self._sent_params: dict[str, Any] = {}
        self._compare_at = 0.0
        self._file = None
        if table is None:
            self._file = open_shared_file()
            table = LeaseTable(self._file.fileno(), rows)
        self.table = table
        self.renewed(time.monotonic())
        self.alive()

    def renewed(self, began: float) -> None:
        """Record that a renewal of all leases, which began at `began`, has succeeded."""
        self.table[RENEWED_AT] = began

    def alive(self) -> None:
        """Record that Python code can run in this process."""
        self.table[ALIVE_AT] = time.monotonic()

    def write_row(self, row: int, lease: Lease | None) -> None:
        """Put a lease into `row`, or clear it."""
        self.table.write_row(row, *((lease.run_id.bytes, lease.claim_token.bytes) if lease else ()))

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process is not None and self._process.poll() is None else None

    def ensure_running(self) -> None:
        """Start the process, or restart it if it has died. Without it, the heartbeat thread still renews.

        Once per interval, send a running process the connection parameters if they have changed, as
        short-lived credentials do.
        """
        try:
            self._ensure_running()
        except Exception:  # the host's database backend makes the parameters, and may raise anything
            self.log.warning(
                "keeper_failed", "The watchdog process cannot be given what it needs", exc_info=True
            )

    def _ensure_running(self) -> None:
        if self.pid is not None:
            if time.monotonic() >= self._compare_at:
                self._compare_at = time.monotonic() + self._interval
                self._send_params()
            return
        if self._process is not None:
            self._close_process()
            self.log.warning("keeper_died", "The watchdog process has died; starting another")
        configuration = self._configuration()
        self._compare_at = time.monotonic() + self._interval
        program = without_project(watchdog_process.__name__)
        try:
            self._process = program.start(
                self.table.address[:1], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
            )
            assert self._process.stdin is not None  # noqa: S101 - a pipe was asked for
            self._process.stdin.write(_line(configuration))
            self._process.stdin.flush()
            # Later writes must not block, even if the watchdog is slow to read.
            os.set_blocking(self._process.stdin.fileno(), False)
        except OSError:
            self.log.warning("keeper_failed", "The watchdog process cannot be started", exc_info=True)

    def _send_params(self) -> None:
        params = self._storable_params()
        if params == self._sent_params:
            return
        assert self._process is not None  # noqa: S101 - it runs
        assert self._process.stdin is not None  # noqa: S101 - a pipe was asked for
        line = _line(params)
        try:
            written = os.write(self._process.stdin.fileno(), line)
        except OSError:  # full or closed
            written = 0
        if written == len(line):
            self._sent_params = params
        else:
            # It does not read, or it has half a line now. The next call starts another with these parameters.
            self._process.kill()

    def stop(self) -> None:
        """End the process, unless it has to renew leases that are left for a supervisor to settle."""
        if self._supervisor != os.getppid() or not self.table.rows():
            self._close_process()
        if self._file:
            self._file.close()

    def _close_process(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with suppress(OSError), process:  # it may have died before it read its configuration
                process.kill()

    def _storable_params(self) -> dict[str, Any]:
        return {
            name: value
            for name, value in self._params().items()
            if isinstance(value, (str, int, float)) and name != "prepare_threshold"
        }

    def _configuration(self) -> dict[str, Any]:
        # Passed through the pipe, because the password must not appear in the list of processes.
        self._sent_params = self._storable_params()
        return {
            "leftovers": [process_table.MARK_PREFIX, os.getsid(0)],
            "worker": os.getpid(),
            "table": self.table.address,
            "interval": self._interval,
            "params": self._sent_params,
            "settings": self._session_settings,
            "deadline": self._deadline_seconds,
            "sql": load("heartbeat_leases"),
            "held_sql": load("held_leases"),
            "supervisor": self._supervisor,
        }


def _line(value: Any) -> bytes:
    return json.dumps(value).encode() + b"\n"
