"""Counts a worker's starts and outcomes in memory until the reporter stores them."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from tenantfair.claim.base import Lease, Poisoned
from tenantfair.monitoring.activity import POISONED, Tally
from tenantfair.runs import Failed, Outcome, Retry

# While nothing can be stored, one tally is kept for each minute of the last hour.
_BACKLOG_SECONDS: Final = 60.0
_LONGEST_BACKLOG: Final = 60


class ActivityLog:
    """The activity that is not stored yet. Any thread may count; one thread seals and takes `sealed`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tally = Tally()
        # Oldest first, each with the `time.monotonic()` of its sealing.
        self.sealed: deque[tuple[float, Tally]] = deque(maxlen=_LONGEST_BACKLOG)

    def started(self, leases: Sequence[Lease], *, lease_seconds: float) -> None:
        """Count starts and their waits. A run that is taken over was due when its lease expired."""
        waits = [
            max(lease.waited - lease_seconds, 0.0) if lease.work_class == "expired" else lease.waited
            for lease in leases
        ]
        with self._lock:
            self._tally.starts += len(waits)
            self._tally.total_wait += sum(waits)
            self._tally.max_wait = max([self._tally.max_wait, *waits])

    def settled(self, outcomes: Iterable[tuple[Outcome, str]]) -> None:
        """Count stored outcomes, each given with its name in the metrics."""
        with self._lock:
            for outcome, word in outcomes:
                if word == "completed":
                    self._tally.completed += 1
                elif word == "retry":
                    self._tally.retried += 1
                elif isinstance(outcome, (Failed, Retry)):
                    error_class = outcome.error.get("exception_class_path", "")
                    self._tally.add_failure(outcome.lease.task_path, error_class)

    def poisoned(self, run: Poisoned) -> None:
        """Count a poisoned run as a failure."""
        with self._lock:
            self._tally.add_failure(run.task_path, POISONED)

    def seal(self, *, is_last: bool = False) -> None:
        """Move what has been counted to `sealed`; behind a backlog only once a minute, or if `is_last`."""
        now = time.monotonic()
        if self.sealed and now - self.sealed[-1][0] < _BACKLOG_SECONDS and not is_last:
            return
        with self._lock:
            tally, self._tally = self._tally, Tally()
        if tally != Tally():
            self.sealed.append((now, tally))
