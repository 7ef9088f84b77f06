"""Counts the worker's free task threads, and shares them among its databases (decision 0045).

A dispatcher reserves threads before it claims. One that gets none joins a line, and threads that become free
are divided among the line from its head. A reservation lapses if its claim takes long, so a database that
hangs keeps no thread from the others.

Other databases may use a thread as soon as its task has ended. Its own database may claim for it only after
the outcome was stored or deferred, so a database that cannot store outcomes stops claiming.

Where slots are shared, each free thread goes to the database that holds the fewest for each of its tenants.
A database that is claiming, or storing an outcome, competes too. Otherwise one with long runs, which is
always in the line, would collect the threads of one with short runs.

The worker's reserve is the last `kept` free threads. The others are *lendable*: tenants above their share may
have them. A database that has only such tenants left stays in the line, for lendable threads alone.
"""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from tenantfair.worker.system.reserve_board import ReserveBoard
from tenantfair.worker.waiting import Wakeup

# A reservation lasts twice as long as the last claim took, within these bounds.
_SHORTEST_RESERVATION: Final = 0.25
_LONGEST_RESERVATION: Final = 2.0
# How often a dispatcher in the line checks for reservations that have lapsed.
_RETRY_SECONDS: Final = 0.1


class ThreadPool:
    """Counts `size` threads, and the `limit` of tasks that may start on them. It changes only by shares."""

    def __init__(self, size: int, limit: int | None, *, shares_slots: bool = False) -> None:
        self.size = size
        self.shares_slots = shares_slots
        # Threads without a task, reserved or not.
        self.idle = size
        # Those of them that cannot be used now, because they have no task process.
        self.withheld = 0
        self.tasks_left = limit
        self.last_start = self.last_end = self.last_stored = -math.inf
        # Called with the lock held.
        self.on_change: Callable[[], None] = lambda: None
        self._lock = threading.Lock()
        # Threads that are taken, but not yet counted against the limit.
        self._starting = 0
        self._reserved: dict[ThreadShare, int] = {}
        self._line: deque[ThreadShare] = deque()
        # Where slots are shared: the ended leases whose idle threads wait for their outcomes, and until when.
        self._waiting: dict[Hashable, float] = {}

    @property
    def is_busy(self) -> bool:
        return self.idle < self.size

    def withhold(self, count: int) -> None:
        """Let no claim use `count` of the threads, until the next call."""
        if count != self.withheld:
            with self._changing():
                self.withheld = count

    def announce(self) -> None:
        """Call `on_change`, although the pool itself has not changed."""
        with self._lock:
            self.on_change()

    @contextmanager
    def _changing(self, *, caller: ThreadShare | None = None) -> Iterator[None]:
        """Hold the lock for a change, give all unreserved threads to the line, and wake all but `caller`."""
        with self._lock:
            yield
            served = self._serve_by_load() if self.shares_slots else self._serve_line()
            self.on_change()
        for share in served:
            if share is not caller:
                share.wakeup.request()

    def _available(self) -> int:
        return self.idle - self.withheld - len(self._waiting)

    def _unreserved(self) -> int:
        usable = self._available()
        if self.tasks_left is not None:
            usable = min(usable, self.tasks_left - self._starting)
        return max(usable - sum(self._reserved.values()), 0)

    def _lendable(self, kept: int) -> int:
        """Return how many threads are free beyond `kept` and beyond those that claims may be lending."""
        promised = sum(min(share.lendable, count) for share, count in self._reserved.items())
        return max(self._available() - kept - promised, 0)

    def _serve_line(self) -> list[ThreadShare]:
        served = []
        while self._line and (free := self._unreserved()) > 0:
            part = math.ceil(free / len(self._line))
            share = self._line.popleft()
            self._reserve(share, min(part, share._wanted))
            served.append(share)
        return served

    def _serve_by_load(self) -> list[ThreadShare]:
        self._drop_lapsed()
        served = []
        for _ in range(self._unreserved()):
            # Among equals the line comes first, from its head.
            wanting = [share for share in (*self._line, *self._reserved) if share._wants_more()]
            if not wanting:
                break
            share = min(wanting, key=ThreadShare._load)
            if share in self._line:
                self._line.remove(share)
                self._reserve(share, 0)
                share.lendable = 0
                served.append(share)
            share.lendable += min(self._lendable(share.kept), 1)
            self._reserved[share] += 1
        return served

    def _enter(self, share: ThreadShare) -> None:
        if share not in self._reserved and share not in self._line:
            self._line.append(share)

    def _reserve(self, share: ThreadShare, count: int) -> None:
        self._reserved[share] = count
        share._reserved_at = time.monotonic()

    def _drop_lapsed(self) -> None:
        now = time.monotonic()
        for share in [share for share in self._reserved if now > share._reserved_at + share._patience]:
            del self._reserved[share]
        self._waiting = {lease: until for lease, until in self._waiting.items() if until >= now}


class ThreadShare:
    """One database's use of the pool. `wakeup` is its dispatcher's.

    Only the dispatcher calls `reserve()` and `release()`. Any thread may call the other methods, which follow
    a lease from the start of its task until its outcome is stored.
    """

    def __init__(self, pool: ThreadPool, wakeup: Wakeup) -> None:
        self.pool = pool
        self.wakeup = wakeup
        # How many of this database's tasks have a thread.
        self.running = 0
        # Whether the last `reserve()` got threads that are not released yet, and whether it joined the line.
        self.is_claiming = self.is_waiting = False
        # The size of the worker's reserve, and how many threads of the reservation are not part of it.
        self._kept = self.lendable = 0
        # Set while the reserve is in another process.
        self.board: ReserveBoard | None = None
        # Set by the dispatcher if only the reserve may have kept its last claim from granting more.
        self.wants_loan = False
        # Leases with an outcome to store: those that still count as a thread, and those that do not.
        self._settling: set[Hashable] = set()
        self._deferred: set[Hashable] = set()
        self._wanted = self._most = 0
        # Whether an outcome was stored since the last `reserve()`, so that the dispatcher will poll again.
        self._has_stored = False
        # The tenants of the tasks that have a thread, and of the last starts.
        self._tenants: dict[Hashable, Hashable] = {}
        self._recent_tenants: deque[Hashable] = deque(maxlen=pool.size)
        self._reserved_at = 0.0
        self._patience = _SHORTEST_RESERVATION

    @property
    def kept(self) -> int:
        """How many threads are not lent now."""
        if (board := self.board) is None:
            return self._kept
        # N tenants must not fill a reserve of N and borrow all the rest. So the last thread is lent only
        # while some tenant has a run here and none there.
        return 0 if self.pool.is_busy and board.read().is_idle else 1

    @kept.setter
    def kept(self, count: int) -> None:
        self._kept = count

    @property
    def is_idle(self) -> bool:
        """Whether there is no claim, no task and no outcome to store. Read it in the pool's `on_change`."""
        return not (self.is_claiming or self.running or self._settling or self._deferred)

    @property
    def free(self) -> int:
        """How many threads this database could use now if none were reserved."""
        with self.pool._lock:
            return min(self._usable(), self.pool.idle)

    @property
    def occupied(self) -> int:
        """How many leases count as a thread. After claims ahead, they can be more than the threads."""
        return self.running + len(self._settling)

    @property
    def is_settling(self) -> bool:
        """Whether a thread will become usable as soon as an outcome has been stored."""
        return bool(self._settling)

    @property
    def can_lend(self) -> bool:
        """Whether a thread is free beyond the reserve."""
        return self.pool.idle > self.kept

    @property
    def has_work(self) -> bool:
        """Whether a task runs or an outcome has yet to be stored."""
        with self.pool._lock:
            return bool(self.running or self._settling or self._deferred)

    @property
    def retry_at(self) -> float:
        """When to call `reserve()` again without being woken."""
        return time.monotonic() + _RETRY_SECONDS if self.is_waiting else math.inf

    def _usable(self) -> int:
        return max(self.pool.size - self.occupied, 0)

    def _wants_more(self) -> bool:
        if self.wants_loan and not self.pool._lendable(self.kept):
            return False
        return self.pool._reserved.get(self, 0) < min(self._usable(), self._most)

    def _load(self) -> float:
        """Return the threads that this database holds for each of its busy tenants."""
        tenants = {*self._tenants.values(), *self._recent_tenants}
        return (self.running + self.pool._reserved.get(self, 0)) / max(len(tenants), 1)

    def reserve(self, most: int) -> int:
        """Reserve up to `most` threads and return how many. If others have them all, join the line."""
        pool, self.wants_loan = self.pool, False
        if pool.shares_slots:
            with pool._changing(caller=self):
                self._most, self._has_stored = most, False
                pool._enter(self)
        with pool._changing():
            self._wanted = min(self._usable(), most)
            mine = pool._reserved.pop(self, 0)
            pool._drop_lapsed()
            # Lapsed threads belong to the line, not to the share that finds them.
            count = min(self._wanted, mine if pool._line or pool.shares_slots else pool._unreserved())
            self.lendable = min(count, pool._lendable(self.kept))
            self.is_claiming, self.is_waiting = count > 0, count == 0 < self._wanted
            if count:
                pool._reserve(self, count)
            elif self not in pool._line:
                if self.is_waiting:
                    pool._line.append(self)
            elif not self.is_waiting:
                pool._line.remove(self)
        return count

    def take(self, count: int, *, is_ahead: bool = False) -> int:
        """Occupy threads for `count` granted runs and return how many: fewer after a lapsed reservation.

        Runs that were claimed ahead may be loans, so they get no thread of the reserve. Nor do those of a
        claim that could lend and whose reservation has lapsed.
        """
        pool, now = self.pool, time.monotonic()
        with pool._changing():
            lasted = now - self._reserved_at
            self._patience = min(max(2 * lasted, _SHORTEST_RESERVATION), _LONGEST_RESERVATION)
            mine = pool._reserved.pop(self, 0)
            taken = min(count, pool._unreserved())
            if is_ahead or (self.lendable and not mine):
                taken = min(taken, pool._lendable(self.kept))
            self.lendable = max(self.lendable - taken, 0)
            if mine > taken or pool.shares_slots:
                pool._reserve(self, max(mine - taken, 0))
            if taken:
                self.running += taken
                pool.idle -= taken
                pool._starting += taken
                pool.last_start = now
        return taken

    def assign(self, lease: Hashable, tenant: Hashable) -> None:
        """Note for which tenant `lease` has got one of the threads just taken."""
        if self.pool.shares_slots:
            with self.pool._lock:
                self._tenants[lease] = tenant
                self._recent_tenants.append(tenant)

    def count_starts(self, taken: int, started: int) -> None:
        """Count against the limit the tasks that have `started` on the threads just `taken`."""
        with self.pool._changing():
            self.pool._starting -= taken
            if self.pool.tasks_left is not None:
                self.pool.tasks_left -= started

    def release(self) -> None:
        """Give up the reserved threads that the claims have left unused."""
        if self.is_claiming:
            with self.pool._changing():
                self.is_claiming = False
                if not self._has_stored:
                    self.pool._reserved.pop(self, None)
                if self.wants_loan and self.pool.shares_slots:
                    self.pool._enter(self)

    def end_task(self, lease: Hashable, *, had_thread: bool) -> None:
        """Return the thread of `lease` to the pool, and count the lease as settling."""
        pool = self.pool
        with pool._changing():
            self._settling.add(lease)
            if had_thread:
                self.running -= 1
                pool.idle += 1
                pool.last_end = time.monotonic()
                if pool.shares_slots:
                    self._tenants.pop(lease, None)
                    pool._waiting[lease] = pool.last_end + _LONGEST_RESERVATION

    def defer(self, lease: Hashable) -> None:
        """Allow a claim for the thread of `lease`, whose outcome cannot be stored yet.

        Backpressure: no claim is allowed once as many outcomes are deferred as the pool has threads.
        """
        with self.pool._changing():
            self.pool._waiting.pop(lease, None)
            if may_defer := lease in self._settling and len(self._deferred) < self.pool.size:
                self._settling.remove(lease)
                self._deferred.add(lease)
        if may_defer:
            self.wakeup.request()

    def forget(self, leases: Sequence[Hashable]) -> None:
        """Stop counting leases whose outcomes are stored or dropped."""
        pool = self.pool
        with pool._changing():
            pool.last_stored = time.monotonic()
            self._settling.difference_update(leases)
            self._deferred.difference_update(leases)
            if [lease for lease in leases if pool._waiting.pop(lease, None) is not None]:
                self._has_stored = True
                pool._enter(self)
        # Also if no thread has become usable: the tenants of these leases may have free slots now.
        self.wakeup.request()
