"""Lays out the bar charts that `chart.html` draws as SVG.

Horizontal positions are percentages and vertical ones pixels, so a chart fills any width while its labels
keep their size. Both are text here, because a template would localize a number.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import count
from typing import Final, NamedTuple

from django.utils.timezone import is_aware, localtime

HEIGHT: Final = 110
# The share of its column that a bar fills.
_FILL: Final = 0.8
# Steps of a time axis in seconds. Above them, it counts in days.
_TIME_STEPS: Final = (0.05, 0.1, 0.25, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800)
_HOUR_STEPS: Final = (1, 2, 3, 6, 12)


class Column(NamedTuple):
    """One interval. `peak` is drawn behind `value`, and `text` is shown on hover."""

    at: datetime
    value: float
    text: str
    peak: float = 0


class Bar(NamedTuple):
    x: str
    width: str
    y: str
    height: str
    peak_y: str
    peak_height: str
    text: str


class Tick(NamedTuple):
    position: str
    label: str


@dataclass(frozen=True, slots=True)
class Plot:
    """The bars and the ticks of both axes."""

    bars: list[Bar]
    x_ticks: list[Tick]
    y_ticks: list[Tick]
    height: int = HEIGHT


def count_step(least: float) -> float:
    """Return the smallest round whole number that is at least `least`."""
    steps = (digit * 10**power for power in count() for digit in (1, 2, 3, 5))
    return float(next(step for step in steps if step >= least))


def time_step(least: float) -> float:
    """Return the smallest round number of seconds that is at least `least`."""
    steps = (*_TIME_STEPS, *(hours * 3_600 for hours in _HOUR_STEPS))
    return next((step for step in steps if step >= least), count_step(least / 86_400) * 86_400)


def plot(
    columns: Sequence[Column],
    *,
    step_for: Callable[[float], float],
    label: Callable[[float], str],
    minutes_per_tick: int,
) -> Plot:
    """Lay out columns of equal width, over an axis that starts at zero and has two round steps."""
    step = step_for(max((max(column.value, column.peak) for column in columns), default=0) / 2)
    width = 100 / max(len(columns), 1)

    def extent(value: float) -> tuple[str, str]:
        # One failure among thousands must still be visible.
        height = max(value / (2 * step) * HEIGHT, 1.5) if value else 0
        return f"{HEIGHT - height:.1f}", f"{height:.1f}"

    bars = [
        Bar(f"{n * width:.2f}%", f"{width * _FILL:.2f}%", *extent(one.value), *extent(one.peak), one.text)
        for n, one in enumerate(columns)
    ]
    x_ticks = [
        Tick(f"{n * width:.2f}%", clock_time(one.at))
        for n, one in enumerate(columns)
        if _minute_of_day(one.at) % minutes_per_tick < _minutes_per_column(columns)
    ]
    y_ticks = [Tick(f"{HEIGHT - n * HEIGHT / 2:g}", label(n * step)) for n in range(3)]
    return Plot(bars, x_ticks, y_ticks)


def clock_time(at: datetime) -> str:
    """Return the hour and minute in the reader's time zone."""
    return f"{_local(at):%H:%M}"


def _local(at: datetime) -> datetime:
    return localtime(at) if is_aware(at) else at


def _minute_of_day(at: datetime) -> int:
    return _local(at).hour * 60 + _local(at).minute


def _minutes_per_column(columns: Sequence[Column]) -> float:
    return (columns[1].at - columns[0].at).total_seconds() / 60 if len(columns) > 1 else 1
