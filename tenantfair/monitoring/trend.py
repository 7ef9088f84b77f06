"""Tells from the history of the due runs whether the backlog grows or drains, and how many runs arrive."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Final

# The trend is that of this many seconds before the last count. After as many more, it is unknown.
_SPAN: Final = 600
_SMALLEST_GROWTH: Final = 20
# Two counts that are fewer seconds apart give no rate.
_SHORTEST_FALL: Final = 20


@dataclass(frozen=True, slots=True)
class Trend:
    """The numbers of due runs over time, the oldest first. Times are seconds since the epoch."""

    counts: Sequence[tuple[float, int]]
    now: float

    @property
    def growth(self) -> float:
        """The runs that the backlog gains in a minute if it keeps growing, and otherwise 0."""
        if not self._recent:
            return 0
        end = self.counts[-1][0]
        thirds = [self._depth(end - _SPAN * third / 3) for third in (3, 2, 1, 0)]
        depths = [depth for depth in thirds if depth is not None]
        if depths != thirds:
            return 0
        gain = depths[-1] - depths[0]
        # An import is one jump. Overload adds runs in each third of the time.
        is_steady = all(later - earlier >= gain / 10 for earlier, later in pairwise(depths))
        # Between two counts that are far apart, interpolation would spread a jump over all thirds.
        for (begin, before), (until, after) in pairwise([(end - _SPAN, depths[0]), *self._recent]):
            is_steady &= until - begin <= _SPAN / 3 or after - before <= gain * 0.8
        return gain * 60 / _SPAN if is_steady and gain >= _SMALLEST_GROWTH else 0

    @property
    def is_shrinking(self) -> bool:
        """Whether the backlog is below its earlier lows, which one that only swings is not."""
        recent = [due for _, due in self._recent]
        return len(recent) > 1 and recent[-1] < min(recent[: len(recent) // 2])

    @property
    def time_to_drain(self) -> timedelta | None:
        """When no run will be due, at the rate since the recent peak; None if the backlog does not fall."""
        if not self._recent or self.growth:
            return None
        (peak_at, peak), (end, due) = max(reversed(self._recent), key=lambda count: count[1]), self.counts[-1]
        earlier = [count for at, count in self._recent if peak_at <= at <= end - _SHORTEST_FALL]
        # A backlog can be below its peak, and yet stand still or grow again.
        if not 0 < due < min(earlier, default=0):
            return None
        return timedelta(seconds=due * (end - peak_at) / (peak - due))

    def arrivals(
        self, start: datetime, seconds: int, starts: int, cancels: Sequence[tuple[float, int | None]] = ()
    ) -> int | None:
        """Return how many runs became due in an interval with so many starts; None if that is not known.

        Enqueues count nothing, so this is the starts plus the backlog's growth. `cancels` has the times at
        which due runs left without a start, each with their number if that is known.
        """
        begin, end = start.timestamp(), start.timestamp() + seconds
        if not self.counts or end < self.counts[0][0] or begin > self.counts[-1][0] + _SPAN:
            return None
        first = max((at for at, _ in self.counts if at <= begin), default=self.counts[0][0])
        last = min((at for at, _ in self.counts if at >= end), default=self.counts[-1][0])
        near = [(at, runs) for at, runs in cancels if first <= at < last]
        if any(runs is None for _, runs in near):
            return None
        counts = [(at, due + sum(runs or 0 for when, runs in near if when < at)) for at, due in self.counts]
        kept = Trend(counts, self.now)
        before, after = (kept._depth(at, longest=max(_SPAN, 2 * seconds)) for at in (begin, end))
        # Interpolation can take a few runs too many. A larger loss is a cancel that nothing has recorded.
        if before is None or after is None or starts + after - before < -_SMALLEST_GROWTH:
            return None
        return max(round(starts + after - before), 0)

    @property
    def _recent(self) -> list[tuple[float, int]]:
        end = self.counts[-1][0] if self.counts else 0
        return [count for count in self.counts if count[0] >= end - _SPAN] if self.now - end < _SPAN else []

    def _depth(self, at: float, longest: float = _SPAN) -> float | None:
        """Interpolate the number of due runs. Beyond the first or the last count, it is that count.

        It is unknown between counts that are more than `longest` seconds apart, as when no worker ran.
        """
        for (begin, before), (end, after) in pairwise(self.counts):
            if begin < at < end and end - begin > longest:
                return None
            if begin <= at < end:
                return before + (after - before) * (at - begin) / (end - begin)
        return self.counts[0 if at < self.counts[0][0] else -1][1]
