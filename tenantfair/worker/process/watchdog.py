"""The worker's side of the watchdog: a small process that renews leases while this one cannot.

A C call that holds the GIL stops every thread here, the heartbeat included, so healthy work would lose its
leases. The worker therefore writes its leases and the time of their last renewal into a table in shared
memory. `watchdog_process` renews them when that time is stale and this process still uses CPU time. A
stopped, dead or deadlocked worker uses none, so its leases expire as they should (decision 0006).

The table also holds the deadline of each running task, so that the watchdog can end a process that such a
call keeps frozen (decision 0036), and can tell which tasks were running when a worker died (decision 0048).
"""

from __future__ import annotations

import json
import logging
import mmap
import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final, NamedTuple
from weakref import WeakSet

from tenantfair import process_table
from tenantfair.claim.records import Lease
from tenantfair.sql import load
from tenantfair.telemetry.logs import EventLog
from tenantfair.worker.process import watchdog_process
from tenantfair.worker.process.shared_files import open_shared_file

logger = logging.getLogger("tenantfair.worker")

# How long the watchdog gets to exit after its input is closed. It does not notice that while it connects.
_CLOSING_SECONDS: Final = 0.5
# The pipes to the watchdogs of this process.
_inputs: Final[WeakSet[IO[bytes]]] = WeakSet()


class Ending(NamedTuple):
    """What the watchdog needs to end a frozen worker. Without a supervisor, the worker replaces itself."""

    grace: float
    freeze_timeout: float
    # By harm, the parameters of the statement that marks a tenant.
    marks: Mapping[str, Mapping[str, Any]]
    using: str
    supervisor: int | None
    # The descriptor of a file that the watchdogs of all the worker's databases share.
    shared_file: int | None = None


class Watchdog:
    """Starts the watchdog process and writes its table."""

    def __init__(
        self,
        *,
        rows: int,
        interval: float,
        params: Callable[[], Mapping[str, Any]],
        session_settings: Mapping[str, str] | None = None,
        deadline_seconds: float = 10.0,
        ending: Ending | None = None,
        worker_id: str,
    ) -> None:
        self._rows = rows
        self._interval = interval
        self._params = params
        self._session_settings = dict(session_settings or {})
        self._deadline_seconds = deadline_seconds
        self._ending = ending
        self._worker_id = worker_id
        self.log = EventLog(logger, worker_id=worker_id)
        self._process: subprocess.Popen[bytes] | None = None
        # The connection parameters last sent to the process, and when to compare them again.
        self._sent_params: dict[str, Any] = {}
        self._compare_at = 0.0
        size = watchdog_process.row_start(rows)
        self._file = open_shared_file()
        self._file.truncate(size)
        self._table = mmap.mmap(self._file.fileno(), size)
        self.renewed(time.monotonic())
        self.alive()

    def renewed(self, began: float) -> None:
        """Record that a renewal of all leases, which began at `began`, has succeeded."""
        self._write_time(watchdog_process.RENEWED_AT, began)

    def alive(self) -> None:
        """Record that Python code can run in this process."""
        self._write_time(watchdog_process.ALIVE_AT, time.monotonic())

    def write_deadline(self, row: int, deadline: float) -> None:
        """Record the deadline of the task in `row`: infinity for none, 0 or less if it does not run."""
        self._write_time(watchdog_process.row_start(row) + watchdog_process.DEADLINE_AT, deadline)

    def _write_time(self, offset: int, moment: float) -> None:
        if not self._table.closed:
            watchdog_process.TIME.pack_into(self._table, offset, moment)

    def write_row(self, row: int, lease: Lease | None) -> None:
        """Put a lease into `row`, or clear it."""
        if self._table.closed:
            return  # a task has outlived its worker
        ids = (b"", b"") if lease is None else (lease.run_id.bytes, lease.claim_token.bytes)
        watchdog_process.ROW.pack_into(self._table, watchdog_process.row_start(row), *ids, 0.0)

    @property
    def pid(self) -> int | None:
        """The process id of the running watchdog."""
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
        command = [sys.executable, "-P", str(Path(watchdog_process.__file__))]
        shared_file = self._ending.shared_file if self._ending else None
        try:
            self._process = subprocess.Popen(  # noqa: S603 - our own file
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[self._file.fileno(), *([] if shared_file is None else [shared_file])],
                # Signals meant for the worker must not reach it, or leases would expire during a drain.
                start_new_session=True,
            )
            assert self._process.stdin is not None  # noqa: S101 - a pipe was asked for
            _inputs.add(self._process.stdin)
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
        """End the process by closing its input."""
        if not self._table.closed:
            # Or it would take this for the worker's death.
            self._table[:] = bytes(len(self._table))
        self._close_process()
        self._table.close()
        self._file.close()

    def _close_process(self) -> None:
        process, self._process = self._process, None
        if process is None:
            return
        assert process.stdin is not None  # noqa: S101 - a pipe was asked for
        with suppress(OSError):  # it may have died before it read its configuration
            process.stdin.close()
        try:
            process.wait(timeout=_CLOSING_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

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
            "path": sys.path,
            "leftovers": [process_table.MARK_PREFIX, os.getsid(0)],
            "worker": os.getpid(),
            "table": self._file.fileno(),
            "rows": self._rows,
            "interval": self._interval,
            "params": self._sent_params,
            "settings": self._session_settings,
            "deadline": self._deadline_seconds,
            "sql": load("heartbeat_leases"),
            "held_sql": load("held_leases"),
            "mark_sql": load("mark_tenant"),
            "spare_sql": load("spare_last_start"),
            "ending": self._ending and self._ending._asdict(),
            "worker_id": self._worker_id,
        }


def _line(value: Any) -> bytes:
    return json.dumps(value).encode() + b"\n"


def _release_inputs() -> None:
    """In a forked child, let go of the pipes, whose end tells a watchdog that the worker was replaced."""
    for pipe in _inputs:
        # The descriptor stays taken, because the pipe's object will close it.
        with suppress(OSError, ValueError), open(os.devnull, "wb") as nothing:
            os.dup2(nothing.fileno(), pipe.fileno(), inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_inputs)
