"""The leases that a worker holds, from their claim until their outcome is stored or their fence is lost.

A lease is renewed for all that time, which outlasts its task when a row is locked.
"""

from __future__ import annotations

import itertools
import math
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from uuid import UUID

from tenantfair.claim.records import Lease
from tenantfair.exceptions import TaskTimeout
from tenantfair.execution.context import LeaseMonitor
from tenantfair.runs.attempts.isolating import Harm
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.connections.availability import Availability
from tenantfair.worker.freezes import Freezes
from tenantfair.worker.system.lease_table import ABSENT, KNOWN_LOST, STARTS
from tenantfair.worker.system.watchdog import Watchdog
from tenantfair.worker.thread_pool import ThreadShare


@dataclass(eq=False, kw_only=True, slots=True)
class HeldLease:
    """A lease that this worker holds."""

    lease: Lease
    monitor: LeaseMonitor
    # False for a lease that was claimed ahead and waits, or was granted after its reservation had lapsed.
    has_thread: bool = False
    # Its row in the table that is shared with the watchdog and the supervisor.
    row: int | None = None
    # When the worker received it, and when it got its thread.
    claimed_at: float = field(default_factory=time.monotonic)
    taken_at: float = field(default_factory=time.monotonic)
    # Whether its tenant is quiet beside a flood, so that its outcome waits for no fuller batch.
    is_quiet: bool = False
    # Whether the completer has its outcome.
    ended: bool = False
    # Kills the task process of the attempt. None for a task that runs in a thread.
    kill_child: Callable[[], None] | None = None
    # For a stranded coroutine: returns whether threads still work for it.
    has_jobs: Callable[[], bool] = lambda: False
    # Whether the task was waiting for a lock when it was asked to stop.
    was_locked_out: bool = False
    # Whether its run is cancelled or deleted, and so has CANCEL_GRACE. Never set without that setting.
    is_cancelled: bool = False
    # Whether the heartbeat renews its place once it is lost. That ends if its task is stuck for long.
    keeps_place: bool = True
    # What the attempt has done to a process. Its tenant is marked before its outcome is stored.
    harm: Harm | None = None
    # Where its task was when `locate()` was last called. For a task process, it is None until that answers.
    location: str | None = None
    wants_location: bool = False
    # Whether its outcome returns the run to the queue.
    is_given_back: bool = False
    concluded: threading.Lock = field(default_factory=threading.Lock)

    def locate(self) -> None:
        """Find out where its task is. The thread that follows a task process asks that."""
        self.location = None if self.kill_child else self.monitor.control.location()
        self.wants_location = self.location is None

    def conclude(self) -> bool:
        """Return True to the first caller only, which gives the lease its outcome.

        The task's thread races with `Timeouts` for that.
        """
        return self.concluded.acquire(blocking=False)


class HeldLeases:
    """The leases that a worker holds on one database; safe to use from any thread.

    They are keyed by claim token, not by run: a worker may claim a run again while it still holds a lost
    lease of that run.
    """

    def __init__(
        self,
        config: WorkerConfig,
        threads: ThreadShare,
        availability: Availability,
        watchdog: Watchdog | None,
    ) -> None:
        # Set when the worker drains. Running tasks see it through their monitors.
        self.draining = threading.Event()
        # The length of the domain's leases, as the heartbeat last read it.
        self.lease_seconds: float = config.settings.lease_seconds
        self._threads = threads
        self._availability = availability
        self._watchdog = watchdog
        self.freezes = Freezes()
        self._owns_process = config.owns_process
        self._changed = threading.Condition()
        self._held: dict[UUID, HeldLease] = {}
        self._starts = itertools.count(1)
        self._free_rows = list(range(config.most_leases))

    def take(self, leases: Iterable[Lease], *, have_threads: bool) -> list[HeldLease]:
        """Hold each of `leases`, so that the heartbeat and the watchdog renew it."""
        taken = [HeldLease(lease=lease, monitor=self._monitor(lease)) for lease in leases]
        with self._changed:
            for held in taken:
                self._held[held.lease.claim_token] = held
                if self._watchdog and self._free_rows:
                    held.row = self._free_rows.pop()
                    self._watchdog.write_row(held.row, held.lease)
                    if self._owns_process:
                        held.monitor.control.on_deadline = partial(self._write_deadline, held)
        for held in taken if have_threads else ():
            self.begin(held)
        return taken

    def begin(self, held: HeldLease) -> None:
        """Note that `held` has got a thread. From now on its task may be what harms the process."""
        held.has_thread, held.taken_at = True, time.monotonic()
        self._threads.assign(held, held.lease.tenant_id)
        if self._owns_process and self._watchdog:
            self._watchdog.table[STARTS] = next(self._starts)
            self._write_deadline(held, math.inf)

    def _write_deadline(self, held: HeldLease, deadline: float) -> None:
        # Imports and signal receivers are the project's code too, so a task also runs outside its call.
        if self._watchdog and held.row is not None and not held.ended:
            self._watchdog.table.write_state(held.row, deadline or math.inf)

    def note_stopping_lost(self, held: HeldLease) -> None:
        """Note that the worker is stopping the task of a lost lease, so that its supervisor need not."""
        with self._changed:
            if self._owns_process and held.kill_child is None:
                self._write_deadline(held, KNOWN_LOST)

    def note_absent(self, held: HeldLease, pid: int = 0) -> None:
        """Note that no code of `held` runs in this process: it has ended, or runs in the group of `pid`."""
        with self._changed:
            if self._watchdog and held.row is not None:
                self._watchdog.table.write_state(held.row, ABSENT, pid)

    def _monitor(self, lease: Lease) -> LeaseMonitor:
        return LeaseMonitor(draining=self.draining, excuses=partial(self._excuses, lease, time.monotonic()))

    def _excuses(self, lease: Lease, began: float, error: BaseException) -> bool:
        held = self._held.get(lease.claim_token)
        if isinstance(error, TaskTimeout) and held is not None and self.was_held_up(held):
            held.harm = held.harm or "suspected"
            return True
        return self._availability.excuses(lease, began, error)

    def was_held_up(self, held: HeldLease) -> bool:
        """Return whether another task may have kept this one past its time limit, by the GIL or a lock.

        Such an attempt does not count. The next one is isolated, and so shows whose fault it was.
        """
        pool = self._threads.pool
        return (
            self._owns_process
            and held.monitor.control.is_overdue
            and (pool.size - pool.idle > 1 or pool.last_end > held.taken_at)
            and (held.was_locked_out or self.freezes.any_since(held.taken_at))
        )

    def end(self, held: HeldLease) -> None:
        """Note that `held` has its outcome, and return its thread to the pool."""
        self._threads.end_task(held, had_thread=held.has_thread)
        self.note_ended(held)

    def note_ended(self, held: HeldLease) -> None:
        """Note that `held` has its outcome. Its thread stays counted as busy until `end()`."""
        with self._changed:
            held.ended = True
            if held.has_thread:
                self.note_absent(held)

    def lose(self, held: HeldLease) -> bool:
        """Mark `held` as lost unless it has ended, and return whether it was marked.

        Storing an outcome clears the run's token, so only the completer can tell if an ended lease was lost.
        """
        with self._changed:
            if held.ended:
                return False
            held.monitor.lost.set()
            return True

    def drop(self, *settled: HeldLease) -> None:
        """Forget leases that are settled or lost, and let the dispatcher claim for their threads."""
        with self._changed:
            for held in settled:
                self._held.pop(held.lease.claim_token, None)
                held.monitor.control.forget()
                if self._watchdog and held.row is not None:
                    self._watchdog.write_row(held.row, None)
                    self._free_rows.append(held.row)
                    held.row = None
            self._changed.notify_all()
        self._threads.forget(settled)

    def leave_to_supervisor(self, held: HeldLease) -> None:
        """Forget a lease, but keep its row in the table."""
        with self._changed:
            held.row = None
        self.end(held)
        self.drop(held)

    def to_renew(self) -> list[HeldLease]:
        with self._changed:
            return [held for held in self._held.values() if not held.monitor.lost.is_set()]

    def tokens(self) -> list[UUID]:
        with self._changed:
            return list(self._held)

    def unconcluded(self) -> list[HeldLease]:
        """Return the leases that have a thread and no outcome yet, lost ones included."""
        with self._changed:
            begun = [held for held in self._held.values() if held.has_thread]
        return [held for held in begun if not (held.ended or held.concluded.locked())]

    def __len__(self) -> int:
        with self._changed:
            return len(self._held)

    def wait_until_empty(self, seconds: float) -> bool:
        """Wait until no lease is held; return False if that takes longer than `seconds`."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._held, timeout=seconds)
