"""The charts of starts and arrivals, failures and waits, laid out for `chart.html` to draw as SVG.

Horizontal positions are percentages and vertical ones pixels, so a chart fills any width while its labels
keep their size. Both are strings, because a template would localize a number.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import count
from typing import Any, Final, NamedTuple

from django.utils.formats import number_format
from django.utils.timezone import is_aware, localtime
from django.utils.translation import gettext as _

from tenantfair.admin.base.counts import number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import link
from tenantfair.monitoring import Figures
from tenantfair.monitoring.activity import BUCKETS, Period, Point, cancels_since, corrected_series

HEIGHT: Final = 110
# The share of its column that a bar fills.
_FILL: Final = 0.8
# Steps of a time axis in seconds. Above them, it counts in days.
_TIME_STEPS: Final = (0.05, 0.1, 0.25, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800)
_HOUR_STEPS: Final = (1, 2, 3, 6, 12)
_MINUTES_PER_TICK: Final = {"hour": 15, "day": 360}


class Column(NamedTuple):
    """One interval. `peak` is drawn behind `value`, and `facts` fill the text shown on hover."""

    at: datetime
    value: float
    facts: dict[str, str]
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
    bars: list[Bar]
    x_ticks: list[Tick]
    y_ticks: list[Tick]
    height: int = HEIGHT


class Chart(NamedTuple):
    """One chart. `value` and `note` summarize it, also for screen readers."""

    name: str
    title: str
    value: str
    url: str
    note: str
    plot: Plot


def activity(figures: Figures, links: Links, period: Period) -> dict[str, Any]:
    """Return the three charts of a period, and the same numbers as table rows, the newest first."""
    points = corrected_series(period, using=figures.using)
    width = timedelta(seconds=BUCKETS[period][0])
    reads_history = figures.trend.counts and "tenantfair_auditentry" in figures.readable
    cancels = cancels_since(points[0].start - width, using=figures.using) if reads_history else []
    arrivals = [figures.trend.arrivals(each.start, width.seconds, each.starts, cancels) for each in points]
    rows = [
        (
            _clock_time(point.start),
            _known(arrived),
            number(point.starts),
            link(
                number(point.failed),
                links.runs(state="failed", period=(point.start, point.start + width)) if point.failed else "",
            ),
            number(point.retried),
            in_one_unit(point.mean_wait),
            in_one_unit(point.max_wait),
        )
        for point, arrived in zip(reversed(points), reversed(arrivals), strict=True)
    ]
    charts = [
        _starts(points, arrivals, period, links),
        _failures(points, period, links),
        _waits(points, period, links),
    ]
    return {"charts": charts, "rows": rows}


def _starts(points: list[Point], arrivals: list[int | None], period: Period, links: Links) -> Chart:
    text = _("%(time)s: %(starts)s started, %(arrivals)s arrived")
    columns = []
    for point, arrived in zip(points, arrivals, strict=True):
        facts = {"starts": number(point.starts), "arrivals": _known(arrived)}
        columns.append(Column(point.start, point.starts, facts, peak=arrived or 0))
    # The last point is still filling, so the one before it gives the rate.
    note = (
        _("last minute: %(starts)s started") if period == "hour" else _("last half hour: %(starts)s started")
    )
    note %= {"starts": number(points[-2].starts)}
    if arrivals[-2] is not None:
        note = ", ".join([note, _("%s arrived") % number(arrivals[-2])])
    drawn = _plot(columns, text, step_for=_count_step, label=_short, period=period)
    total = number(sum(point.starts for point in points))
    return Chart("starts", _("Starts"), total, links.runs(period=period), note, drawn)


def _failures(points: list[Point], period: Period, links: Links) -> Chart:
    failed, retried = sum(point.failed for point in points), sum(point.retried for point in points)
    finished = failed + sum(point.completed for point in points)
    percent = number_format(100 * failed / (finished or 1), 2)
    note = _("%s %% of finished runs") % percent
    if retried:
        note = _("%(runs)s permanent (%(percent)s %%)") % {"runs": number(failed), "percent": percent}
    text = _("%(time)s: %(failed)s permanent, %(retried)s retried")
    columns = []
    for point in points:
        facts = {"failed": number(point.failed), "retried": number(point.retried)}
        columns.append(Column(point.start, point.failed, facts, peak=point.failed + point.retried))
    drawn = _plot(columns, text, step_for=_count_step, label=_short, period=period)
    url = links.runs(state="failed", period=(points[0].start, None))
    if retried > failed:
        url = links.runs(state="retrying")
    return Chart("failures", _("Failed attempts"), number(failed + retried), url, note, drawn)


def _waits(points: list[Point], period: Period, links: Links) -> Chart:
    starts = sum(point.starts for point in points)
    mean = sum((point.mean_wait or 0) * point.starts for point in points) / starts if starts else None
    longest = max((point.max_wait for point in points if point.max_wait is not None), default=None)
    text = _("%(time)s: %(mean)s on average, at most %(longest)s")
    columns = []
    for point in points:
        facts = {"mean": in_one_unit(point.mean_wait), "longest": in_one_unit(point.max_wait)}
        columns.append(Column(point.start, point.mean_wait or 0, facts, peak=point.max_wait or 0))
    drawn = _plot(columns, text, step_for=_time_step, label=in_one_unit, period=period)
    note = _("on average, at most %s") % in_one_unit(longest) if starts else _("no run started")
    return Chart(
        "waits", _("Waits of started runs"), in_one_unit(mean), links.tenants_by("oldest_wait"), note, drawn
    )


def _known(count: int | None) -> str:
    return "-" if count is None else number(count)


def _short(count: float) -> str:
    """Return a round count in the few characters that an axis has room for."""
    if count >= 1_000_000:
        return f"{count / 1_000_000:.0f}M"
    return f"{count / 1_000:.0f}k" if count >= 10_000 else number(int(count))


def in_one_unit(seconds: float | None) -> str:
    """Return a wait in one unit. Unlike `duration()`, it also shows fractions of a second."""
    if seconds is None:
        return "-"
    units = ((86_400, _("%s d")), (3_600, _("%s h")), (60, _("%s min")), (1, _("%s s")))
    size, text = next((unit for unit in units if seconds >= unit[0]), (0.001, _("%s ms")))
    return text % _rounded(seconds / size) if seconds else "0"


def _rounded(value: float) -> str:
    """Return a number with one decimal if it is below ten and not whole."""
    rounded = round(value, 1 if value < 10 else 0)
    return number(int(rounded)) if rounded.is_integer() else number_format(rounded, 1)


def _count_step(least: float) -> float:
    """Return the smallest round whole number that is at least `least`."""
    steps = (digit * 10**power for power in count() for digit in (1, 2, 3, 5))
    return float(next(step for step in steps if step >= least))


def _time_step(least: float) -> float:
    """Return the smallest round number of seconds that is at least `least`."""
    steps = (*_TIME_STEPS, *(hours * 3_600 for hours in _HOUR_STEPS))
    return next((step for step in steps if step >= least), _count_step(least / 86_400) * 86_400)


def _plot(
    columns: Sequence[Column],
    text: str,
    *,
    step_for: Callable[[float], float],
    label: Callable[[float], str],
    period: Period,
) -> Plot:
    """Lay out columns of equal width, over an axis that starts at zero and has two round steps."""
    step = step_for(max((max(column.value, column.peak) for column in columns), default=0) / 2)
    width = 100 / max(len(columns), 1)

    def extent(value: float) -> tuple[str, str]:
        # One failure among thousands must still be visible.
        height = max(value / (2 * step) * HEIGHT, 1.5) if value else 0
        return f"{HEIGHT - height:.1f}", f"{height:.1f}"

    def hover(column: Column) -> str:
        return text % {"time": _clock_time(column.at), **column.facts}

    bar_width = f"{width * _FILL:.2f}%"
    bars = [
        Bar(f"{n * width:.2f}%", bar_width, *extent(column.value), *extent(column.peak), hover(column))
        for n, column in enumerate(columns)
    ]
    x_ticks = [
        Tick(f"{n * width:.2f}%", _clock_time(column.at))
        for n, column in enumerate(columns)
        if _minute_of_day(column.at) % _MINUTES_PER_TICK[period] < BUCKETS[period][0] / 60
    ]
    y_ticks = [Tick(f"{HEIGHT - n * HEIGHT / 2:g}", label(n * step)) for n in range(3)]
    return Plot(bars, x_ticks, y_ticks)


def _clock_time(at: datetime) -> str:
    """Return the hour and minute in the reader's time zone."""
    return f"{_local(at):%H:%M}"


def _local(at: datetime) -> datetime:
    return localtime(at) if is_aware(at) else at


def _minute_of_day(at: datetime) -> int:
    return _local(at).hour * 60 + _local(at).minute
