"""The leases this worker holds, from their claim to the moment their outcome is settled or their fence lost.

A lease occupies one of the worker's threads from launch until its task has ended and its outcome is
being stored, as a rule until that was tried. It is renewed until the outcome is settled, which may be later
when a row is locked.

The count is per database, and limits its claims. Other databases may use a thread once its task has ended.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from uuid import UUID

from django.db import DEFAULT_DB_ALIAS

from tenantfair.claim.base import Lease
from tenantfair.execution import LeaseMonitor


@dataclass(eq=False, kw_only=True, slots=True)
class HeldLease:
    """One lease held here. `row` is its row in the table shared with the watchdog, if there is one."""

    lease: Lease
    using: str
    monitor: LeaseMonitor
    row: int | None = None
    taken_at: float = field(default_factory=time.monotonic)
    occupies: bool = True
    # Its outcome is on its way: the database's answer to that tells whether the fence held.
    ended: bool = False
    concluded: threading.Lock = field(default_factory=threading.Lock)

    def conclude(self) -> bool:
        """Return True to the first caller only: the task's thread or the limiter gives the one outcome."""
        return self.concluded.acquire(blocking=False)


class HeldLeases:
    """The leases that a worker holds on one database; safe to use from any thread.

    Keyed by claim token, not by run: a worker may claim a run again that it has lost but not yet let go of.
    `on_freed` is called, outside the lock, whenever a thread has become free; `on_settled_late` when leases
    go that had none any more: their tenants may have free slots now.
    """

    def __init__(
        self,
        *,
        threads: int,
        using: str = DEFAULT_DB_ALIAS,
        write_row: Callable[[int, Lease | None], None] | None = None,
        write_deadline: Callable[[int, float], None] | None = None,
        excuses: Callable[[Lease, float, BaseException], bool] = lambda lease, began, error: False,
        on_freed: Callable[[], None] = lambda: None,
        on_settled_late: Callable[[], None] = lambda: None,
    ) -> None:
        self.draining = threading.Event()
        self._threads = threads
        self._using = using
        self._write_row = write_row
        self._write_deadline = write_deadline
        self._excuses = excuses
        self._on_freed = on_freed
        self._on_settled_late = on_settled_late
        self._changed = threading.Condition()
        self._held: dict[UUID, HeldLease] = {}
        self._occupied = 0
        self._running = 0
        self._rows = list(range(2 * threads)) if write_row else []

    def take(self, lease: Lease) -> HeldLease:
        """Hold `lease` and occupy a thread with it."""
        return self.take_all([lease])[0]

    def take_all(self, leases: Iterable[Lease]) -> list[HeldLease]:
        """Hold each of `leases` and occupy a thread with it."""
        taken = [HeldLease(lease=lease, using=self._using, monitor=self._monitor(lease)) for lease in leases]
        with self._changed:
            for held in taken:
                self._held[held.lease.claim_token] = held
                if self._rows and self._write_row is not None:
                    held.row = self._rows.pop()
                    self._write_row(held.row, held.lease)
                    if self._write_deadline is not None:
                        held.monitor.control.on_deadline = partial(self._write_deadline, held.row)
            self._occupied += len(taken)
            self._running += len(taken)
        return taken

    def _monitor(self, lease: Lease) -> LeaseMonitor:
        return LeaseMonitor(draining=self.draining, excuses=partial(self._excuses, lease, time.monotonic()))

    def end(self, held: HeldLease) -> int:
        """Note that the task of `held` has ended, and return how many others have not."""
        with self._changed:
            self._running -= not held.ended
            held.ended = True
            return self._running

    def lose(self, held: HeldLease) -> bool:
        """Mark `held` lost unless its task has ended; return whether it was marked.

        An ended task's fence goes when its outcome is stored; the completer learns whether it held.
        """
        with self._changed:
            if held.ended:
                return False
            held.monitor.lost.set()
            return True

    def vacate(self, *unsettled: HeldLease) -> None:
        """Free the threads of leases that are still to be settled.

        Backpressure: no thread is freed once `threads` outcomes are waiting to be stored.
        """
        freed = False
        with self._changed:
            for held in unsettled:
                if len(self._held) - self._occupied < self._threads:
                    freed = self._vacate(held) or freed
        if freed:
            self._on_freed()

    def drop(self, *settled: HeldLease) -> None:
        """Forget leases that are settled or lost, and free their threads."""
        freed = False
        with self._changed:
            for held in settled:
                self._held.pop(held.lease.claim_token, None)
                if held.row is not None and self._write_row is not None:
                    self._write_row(held.row, None)
                    self._rows.append(held.row)
                    held.row = None
                freed = self._vacate(held) or freed
            self._changed.notify_all()
        if freed:
            self._on_freed()
        else:
            self._on_settled_late()

    def _vacate(self, held: HeldLease) -> bool:
        freed, held.occupies = held.occupies, False
        self._occupied -= freed
        return freed

    @property
    def free(self) -> int:
        """How many threads are free."""
        with self._changed:
            return self._threads - self._occupied

    @property
    def running(self) -> int:
        """How many leases have a task that has not ended."""
        return self._running

    @property
    def settling(self) -> int:
        """How many threads will be free as soon as an outcome has been stored."""
        with self._changed:
            return self._occupied - self._running

    def to_renew(self) -> list[HeldLease]:
        """Return the leases that are not known to be lost."""
        with self._changed:
            return [held for held in self._held.values() if not held.monitor.lost.is_set()]

    def tokens(self) -> list[UUID]:
        """Return the claim tokens of all leases."""
        with self._changed:
            return list(self._held)

    def unconcluded(self) -> list[HeldLease]:
        """Return the leases that have no outcome yet, lost ones included."""
        with self._changed:
            return [held for held in self._held.values() if not (held.ended or held.concluded.locked())]

    def __len__(self) -> int:
        with self._changed:
            return len(self._held)

    def wait_until_empty(self, seconds: float) -> bool:
        """Wait for the last lease to go; False when it took longer."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._held, timeout=seconds)
