"""Keeps a worker from taking over leases that only a standstill of the machine has aged (decision 0035).

While a laptop sleeps or a virtual machine is paused, the database's clock goes on, and no heartbeat does.
So a worker takes over only leases that nobody has renewed during its own last four renewals. Those span less
than a lease, so the rule delays no takeover while the worker runs normally.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Final

BEATS_PER_LEASE: Final = 4


class Renewals:
    """The times of a worker's last renewals on one database, by that database's clock."""

    def __init__(self) -> None:
        # Oldest first. It is replaced whole, because the dispatcher reads it.
        self._times: tuple[datetime, ...] = ()

    def note(self, now: datetime, lease_seconds: float) -> None:
        """Note a renewal, or the worker's start. A new worker counts as having renewed regularly before."""
        step = timedelta(seconds=lease_seconds / BEATS_PER_LEASE)
        earlier = self._times[1:] or [now - step * beats for beats in range(BEATS_PER_LEASE - 1, 0, -1)]
        self._times = (*earlier, now)

    @property
    def oldest(self) -> datetime | None:
        """The time since which a lease must have gone without a renewal before this worker takes it over."""
        return min(self._times, default=None)
