"""What the services of one database share: the context, and the counts that they keep for the reporter."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from tenantfair.claim.records import Lease, Poisoned
from tenantfair.monitoring.activity import POISONED, Tally
from tenantfair.runs import Failed, Outcome, Retry
from tenantfair.worker.claim_ahead import ClaimAhead
from tenantfair.worker.config import worker_log
from tenantfair.worker.connections.availability import Availability
from tenantfair.worker.databases import Databases, DatabaseState
from tenantfair.worker.helper_threads import Helpers
from tenantfair.worker.isolation_marks import Marks
from tenantfair.worker.leases import HeldLeases
from tenantfair.worker.system.watchdog import Watchdog

# While nothing can be stored, one tally is kept for each minute of the last hour.
_BACKLOG_SECONDS: Final = 60.0
_LONGEST_BACKLOG: Final = 60


class Context:
    """The objects that the services of one database work with. None of them knows a service."""

    def __init__(self, databases: Databases, state: DatabaseState, watchdog: Watchdog | None) -> None:
        self.config = config = state.config
        self.log = worker_log(config.worker_id)
        # All the worker's databases, and this one among them.
        self.databases = databases
        self.state = state
        self.connections = state.connections
        self.database = state.connections.database
        self.threads = state.threads
        self.watchdog = watchdog
        self.availability = Availability(config, state.connections, state.dispatcher_wakeup)
        self.leases = HeldLeases(config, state.threads, self.availability, watchdog)
        self.ahead = ClaimAhead(config.most_ahead, state.threads)
        self.marks = Marks(config, state.connections)
        self.activity = Activity()
        # The threads in which the project's receivers hear of poisoned and expired runs.
        self.announcements = Helpers(config, state.connections)
        # When the main thread last looked after these services.
        self.supervised_at = time.monotonic()

    def notify(self, event: str, **facts: object) -> None:
        if self.config.on_event is None:
            return
        try:
            self.config.on_event(event, **facts)
        except Exception:  # an observer must not affect the worker
            self.log.error("observer_failed", "An observer of the worker failed", exc_info=True)


class Activity:
    """Starts and outcomes that are not stored yet. Any thread counts; the reporter seals and stores."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tally = Tally()
        # Oldest first, each with the `time.monotonic()` of its sealing.
        self.sealed: deque[tuple[float, Tally]] = deque(maxlen=_LONGEST_BACKLOG)

    def count_starts(self, leases: Sequence[Lease], *, lease_seconds: float) -> None:
        """Count starts and their waits. A run that is taken over was due when its lease expired."""
        waits = [
            max(lease.waited - lease_seconds, 0.0) if lease.work_class == "expired" else lease.waited
            for lease in leases
        ]
        with self._lock:
            self._tally.starts += len(waits)
            self._tally.total_wait += sum(waits)
            self._tally.max_wait = max([self._tally.max_wait, *waits])

    def count_outcomes(self, outcomes: Iterable[tuple[Outcome, str]]) -> None:
        """Count stored outcomes, each given with its name in the metrics."""
        with self._lock:
            for outcome, name in outcomes:
                if name == "completed":
                    self._tally.completed += 1
                elif name in {"retry", "abandoned", "crashed"}:
                    self._tally.retried += 1
                elif isinstance(outcome, (Failed, Retry)):
                    error_class = outcome.error.get("exception_class_path", "")
                    self._tally.add_failure(outcome.lease.task_path, error_class)

    def count_poisoned(self, run: Poisoned) -> None:
        with self._lock:
            self._tally.add_failure(run.task_path, POISONED)

    def seal(self, *, is_last: bool = False) -> None:
        """Move the counts to `sealed`. While that has a backlog, do so only once a minute or if `is_last`."""
        now = time.monotonic()
        if self.sealed and now - self.sealed[-1][0] < _BACKLOG_SECONDS and not is_last:
            return
        with self._lock:
            tally, self._tally = self._tally, Tally()
        if tally != Tally():
            self.sealed.append((now, tally))
