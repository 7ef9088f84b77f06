"""Counts attempts, durations and waits by task and queue, for `METRICS_BY_TASK`.

A supervised worker hands its rows to the supervisor, which adds them to its own. So the bound holds for
the whole command, however often its workers are replaced.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from threading import Lock
from typing import Any, Final

from tenantfair.metrics.families import TASK_DURATION, TASK_WAIT, Histogram

MOST_PAIRS: Final = 200
# The label of all tasks or queues beyond a bound.
REST: Final = "(other)"
_LONGEST_NAME: Final = 255

# A task's name and a queue.
Pair = tuple[str, str]
# By outcome, by a histogram's name for its sum, and by that name and an index for a bucket.
Row = dict[Any, float]

_lock: Final = Lock()
_rows: Final[dict[Pair, Row]] = {}


def count_starts(starts: Iterable[tuple[Pair, float]]) -> None:
    """Count how many seconds each run has waited."""
    with _lock:
        for pair, seconds in starts:
            _observe(_row(pair), TASK_WAIT, seconds)


def count_ends(ends: Iterable[tuple[Pair, str, float]]) -> None:
    """Count each attempt's outcome, and its seconds unless it has none."""
    with _lock:
        for pair, outcome, seconds in ends:
            row = _row(pair)
            row[outcome] += 1
            if seconds:
                _observe(row, TASK_DURATION, seconds)


def export() -> dict[Pair, Row]:
    with _lock:
        return {pair: dict(row) for pair, row in _rows.items()}


def take() -> list[tuple[Pair, Row]]:
    """Remove and return all rows, so that another process can `merge()` them."""
    with _lock:
        return [(pair, dict(_rows.pop(pair))) for pair in list(_rows)]


def merge(taken: Iterable[tuple[Pair, Row]]) -> None:
    """Add what another process has counted."""
    with _lock:
        for pair, amounts in taken:
            row = _row(pair)
            for key, amount in amounts.items():
                row[key] += amount


def _row(pair: Pair) -> Row:
    if pair in _rows:
        return _rows[pair]
    fits = len(_rows) < MOST_PAIRS and all(len(name.encode()) <= _LONGEST_NAME for name in pair)
    return _rows.setdefault(pair if fits else (REST, REST), defaultdict(int))


def _observe(row: Row, histogram: Histogram, seconds: float) -> None:
    row[histogram.name] += seconds
    row[histogram.name, bisect_left(histogram.bounds, seconds)] += 1
