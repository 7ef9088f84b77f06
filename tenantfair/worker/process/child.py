"""A worker process's end of the connection to its supervisor."""

from __future__ import annotations

import os
import signal
import threading
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any, Final, Self

from tenantfair.metrics.store import Key, export
from tenantfair.worker import Worker

# Holds the number of the connection's file descriptor.
VARIABLE: Final = "TENANTFAIR_SUPERVISOR"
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
    """Receives the options and the requests to stop, and sends reports.

    The supervisor sends the options first, then the number of its signals so far whenever that changes.
    """

    def __init__(self, connection: Connection[Any, Any]) -> None:
        self._connection = connection
        self._sending = threading.Lock()
        self.supervisor_pid = os.getppid()
        self.options: dict[str, Any] = connection.recv()

    @classmethod
    def inherited(cls) -> Self | None:
        """Return the link of a process that a supervisor has started. Its own children inherit none."""
        if (number := os.environ.pop(VARIABLE, None)) is None:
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
