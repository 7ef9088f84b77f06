"""Shares the task threads of one worker among its databases, in turn (decision 0045).

A dispatcher reserves threads before it claims. One that gets none joins a line, and threads that become free
are divided among the line from its head. A reservation lapses if its claim takes long, so a database that
hangs keeps no thread from the others.
"""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

# A reservation lasts twice as long as the last claim took, within these bounds.
_SHORTEST_RESERVATION: Final = 0.25
_LONGEST_RESERVATION: Final = 2.0
# How often a dispatcher in the line looks for reservations that have lapsed.
_LOOK_SECONDS: Final = 0.1


class ThreadPool:
    """Counts `size` threads, and the `limit` of tasks that may start on them; safe to use from any thread."""

    def __init__(self, size: int, limit: int | None = None) -> None:
        self.size = size
        # Threads without a task, reserved or not.
        self.idle = size
        self.tasks_left = limit
        self.last_start = self.last_end = -math.inf
        self._lock = threading.Lock()
        # Threads that are taken, but not yet counted against the limit.
        self._starting = 0
        self._reserved: dict[ThreadShare, int] = {}
        self._line: deque[ThreadShare] = deque()

    def vacate(self) -> None:
        """Free the thread of a task that has ended."""
        with self._changing():
            self.idle += 1
            self.last_end = time.monotonic()

    @contextmanager
    def _changing(self) -> Iterator[None]:
        """Hold the lock for a change. Afterwards no thread is unreserved while a share is in line."""
        with self._lock:
            yield
            served = self._serve_line()
        for share in served:
            share.wake()

    def _unreserved(self) -> int:
        usable = self.idle if self.tasks_left is None else min(self.idle, self.tasks_left - self._starting)
        return usable - sum(self._reserved.values())

    def _serve_line(self) -> list[ThreadShare]:
        served = []
        while self._line and (free := self._unreserved()) > 0:
            part = math.ceil(free / len(self._line))
            share = self._line.popleft()
            self._reserve(share, min(part, share._wanted))
            served.append(share)
        return served

    def _reserve(self, share: ThreadShare, count: int) -> None:
        self._reserved[share] = count
        share._reserved_at = time.monotonic()

    def _drop_lapsed(self) -> None:
        now = time.monotonic()
        for share in [share for share in self._reserved if now > share._reserved_at + share._patience]:
            del self._reserved[share]


class ThreadShare:
    """One dispatcher's access to a pool. `wake` is called when threads were reserved for it in the line."""

    def __init__(self, pool: ThreadPool, wake: Callable[[], None]) -> None:
        self.pool = pool
        self.wake = wake
        # Whether the last `reserve()` got threads that are not released yet, and whether it joined the line.
        self.is_claiming = self.is_waiting = False
        # The threads that the last `reserve()` left free.
        self.spare = 0
        self._wanted = 0
        self._reserved_at = 0.0
        self._patience = _SHORTEST_RESERVATION

    @property
    def look_at(self) -> float:
        """When to call `reserve()` again without being woken."""
        return time.monotonic() + _LOOK_SECONDS if self.is_waiting else math.inf

    def reserve(self, usable: int, most: int) -> int:
        """Reserve up to `most` of `usable` threads and return how many. If there is none, join the line."""
        pool, self._wanted = self.pool, min(usable, most)
        with pool._changing():
            mine = pool._reserved.pop(self, 0)
            pool._drop_lapsed()
            # Lapsed threads belong to the line, not to the share that finds them.
            count = min(self._wanted, mine if pool._line else pool._unreserved())
            self.spare = max(min(usable, pool.idle - sum(pool._reserved.values())) - count, 0)
            self.is_claiming, self.is_waiting = count > 0, count == 0 < self._wanted
            if count:
                pool._reserve(self, count)
            elif self not in pool._line:
                if self.is_waiting:
                    pool._line.append(self)
            elif not self.is_waiting:
                pool._line.remove(self)
        return count

    def take(self, count: int) -> int:
        """Occupy threads for `count` granted runs and return how many: fewer after a lapsed reservation."""
        pool, now = self.pool, time.monotonic()
        with pool._changing():
            lasted = now - self._reserved_at
            self._patience = min(max(2 * lasted, _SHORTEST_RESERVATION), _LONGEST_RESERVATION)
            mine = pool._reserved.pop(self, 0)
            taken = min(count, pool._unreserved())
            if mine > taken:
                pool._reserve(self, mine - taken)
            if taken:
                pool.idle -= taken
                pool._starting += taken
                pool.last_start = now
        return taken

    def count_starts(self, taken: int, started: int) -> None:
        """Count against the limit the tasks that have `started` on the threads just `taken`."""
        with self.pool._changing():
            self.pool._starting -= taken
            if self.pool.tasks_left is not None:
                self.pool.tasks_left -= started

    def release(self) -> None:
        """Give up the threads that the claims have left unused."""
        if self.is_claiming:
            with self.pool._changing():
                self.is_claiming = False
                self.pool._reserved.pop(self, None)
