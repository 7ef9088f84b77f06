"""Two small collections that keep the judge's cost per claim independent of the size of the domain."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable
from heapq import heappop, heappush

from tenantfair.certify.record import NEVER


class Times:
    """A multiset of times that knows its earliest."""

    def __init__(self) -> None:
        self.total = 0
        self._counts: dict[int, int] = {}
        self._heap: list[int] = []

    def add(self, at: int, n: int) -> None:
        if at not in self._counts:
            heappush(self._heap, at)
        self.total += n
        self._counts[at] = self._counts.get(at, 0) + n
        if not self._counts[at]:
            del self._counts[at]

    @property
    def first(self) -> int:
        while self._heap and self._heap[0] not in self._counts:
            heappop(self._heap)
        return self._heap[0] if self._heap else NEVER

    def since(self, earliest: int) -> list[tuple[int, int]]:
        """Return the times from `earliest` on, each with its count."""
        return [(at, n) for at, n in self._counts.items() if at >= earliest]


class Recent:
    """Counts the distinct keys that were seen after a tick of a clock that only goes forward."""

    def __init__(self) -> None:
        self._last: dict[Hashable, int] = {}
        self._ticks: list[int] = []

    def see(self, key: Hashable, tick: int) -> None:
        self.forget(key)
        self._last[key] = tick
        self._ticks.append(tick)

    def forget(self, key: Hashable) -> None:
        if key in self._last:
            del self._ticks[bisect_left(self._ticks, self._last.pop(key))]

    def after(self, tick: int) -> int:
        return len(self._ticks) - bisect_right(self._ticks, tick)
