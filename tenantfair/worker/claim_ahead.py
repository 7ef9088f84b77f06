"""Claims ahead of the free threads while runs are about as short as a claim (decision 0012).

Most of the cost of a claim is fixed. So a worker whose runs are that short asks for more than it has threads,
and the surplus waits here in the order of its grants. A lease that has waited too long is given back.

A lease whose tenant has no other here may pass, or a quiet tenant would wait for all of a flood's. At least
every second thread goes to the oldest lease, so many quiet tenants cannot hold up a busy one.

This changes only the demand. The claim still decides whose turn it is, and a waiting lease holds a slot.
No waiting lease gets a thread of the worker's reserve, which serves the claims that follow a give-back.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from tenantfair.claim.records import Call
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.pacing import LONGEST_WAIT_SECONDS
from tenantfair.worker.thread_pool import ThreadShare

# A run of this length is not short, however slow the claims are.
_LONGEST_SHORT_RUN: Final = 0.02
# By how much a short run in a thread may outlast a claim. It shares the GIL with claims and outcomes.
_MARGIN_SECONDS: Final = 0.004
# After this many short runs, each further one earns a lease. A slower run costs several.
_PROOF: Final = 32
_PENALTY: Final = 4


class ClaimAhead:
    """Decides how many leases may wait for a thread, up to `most`, and keeps them. Any thread may call it."""

    def __init__(self, most: int, threads: ThreadShare, clock: Callable[[], float] = time.monotonic) -> None:
        self._most = most
        self._threads = threads
        self._clock = clock
        self._lock = threading.Lock()
        # Oldest first, each with the time at which it began to wait.
        self._waiting: deque[tuple[float, HeldLease]] = deque()
        # Those of them that may pass, and whether the last one to start has done so.
        self._quiet: deque[tuple[float, HeldLease]] = deque()
        self._has_passed = False
        self._credit = 0
        self._last_end = clock()
        # A moving average.
        self.claim_seconds = 0.0
        # Whether a tenant has lost its turn to a lease that was given back, and the cursor of one lap later.
        self._owes_turns = False
        self._lap_end: tuple[int, int] | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def demand(self) -> int:
        """How many runs to claim for the free threads and ahead of them; 0 if none may be claimed ahead."""
        pool, allowance = self._threads.pool, self._credit - _PROOF
        if allowance <= 0 or pool.withheld or self._has_stalled():
            return 0
        if pool.tasks_left is not None and pool.tasks_left <= pool.size + self._most:
            return 0  # a lease might never be allowed to start
        with self._lock:
            taken = self._threads.kept + self._threads.occupied + len(self._waiting)
            return max(pool.size + allowance - taken, 0)

    def note_claim(self, call: Call, seconds: float) -> None:
        with self._lock:
            self.claim_seconds += (min(seconds, _LONGEST_SHORT_RUN) - self.claim_seconds) / 4
            if self._owes_turns:
                laps, cursor = call.before
                self._lap_end = self._lap_end or (laps + 1, cursor)
                # A cursor that stands still has found nobody whose turn it is.
                self._owes_turns = call.before != call.after < self._lap_end

    def note_run(self, seconds: float, *, in_thread: bool = True) -> None:
        """Note a task that has ended after `seconds`, in a thread or else in a task process."""
        margin = _MARGIN_SECONDS if in_thread else 0.0
        with self._lock:
            # With few threads, even short runs can be too long for so many leases.
            is_behind = self._longest_wait() > LONGEST_WAIT_SECONDS / 2
            if self._owes_turns or seconds > LONGEST_WAIT_SECONDS or self._has_stalled():
                self._credit = 0
            elif is_behind or seconds >= min(self.claim_seconds + margin, _LONGEST_SHORT_RUN):
                self._credit = max(self._credit - _PENALTY, 0)
            elif not self._threads.can_lend:
                return  # it ran on the reserve, which says nothing about the threads that leases wait for
            else:
                self._credit = min(self._credit + 1, _PROOF + self._most)
            self._last_end = self._clock()

    def add(self, leases: Iterable[HeldLease]) -> None:
        now = self._clock()
        with self._lock:
            tenants = {held.lease.tenant_id for _, held in self._waiting}
            for held in leases:
                self._waiting.append(entry := (now, held))
                if held.lease.tenant_id not in tenants:
                    tenants.add(held.lease.tenant_id)
                    self._quiet.append(entry)

    def take_next(self) -> HeldLease | None:
        """Occupy a free thread for the next lease, unless one is overdue."""
        with self._lock:
            if not (self._waiting and self._threads.can_lend):
                return None
            if self._longest_wait() <= LONGEST_WAIT_SECONDS and self._threads.take(1, is_ahead=True):
                return self._pop()
            return None

    def take_overdue(self) -> list[HeldLease]:
        with self._lock:
            is_overdue = self._longest_wait() > LONGEST_WAIT_SECONDS
        return self.take_all() if is_overdue else []

    def take_all(self) -> list[HeldLease]:
        """Return the waiting leases, to be given back, and claim nothing ahead for one lap of the tenants.

        Otherwise the tenant that comes after one with long runs could lose its turn in every lap.
        """
        with self._lock:
            self._credit, self._owes_turns, self._lap_end = 0, True, None
            leases = [held for _, held in self._waiting]
            self._waiting.clear()
            self._quiet.clear()
        return leases

    def _pop(self) -> HeldLease:
        entry = oldest = self._waiting[0]
        if self._quiet and (self._quiet[0] is oldest or not self._has_passed):
            entry = self._quiet.popleft()
        self._has_passed = entry is not oldest
        self._waiting.remove(entry)
        return entry[1]

    def _has_stalled(self) -> bool:
        """Return whether no task has ended lately. Short runs before a pause say nothing about the next."""
        return self._clock() - self._last_end > LONGEST_WAIT_SECONDS

    def _longest_wait(self) -> float:
        return self._clock() - self._waiting[0][0] if self._waiting else 0.0
