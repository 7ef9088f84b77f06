"""The charts of starts, failures and waits, and the table that holds the same numbers."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final, NamedTuple

from django.utils.formats import number_format
from django.utils.translation import gettext as _

from tenantfair.admin.dashboard.plot import Column, Plot, clock_time, count_step, plot, time_step
from tenantfair.admin.figures import Links, link, number
from tenantfair.monitoring.activity import BUCKETS, Period, Point, corrected_series

_MINUTES_PER_TICK: Final = {"hour": 15, "day": 360}


class Chart(NamedTuple):
    """One chart. `value` and `note` sum it up, also for readers who do not see it."""

    name: str
    title: str
    value: str
    url: str
    note: str
    plot: Plot


def activity(period: Period, links: Links, *, using: str) -> dict[str, Any]:
    """Return the three charts of a period, and its rows with the newest first."""
    points = corrected_series(period, using=using)
    width = timedelta(seconds=BUCKETS[period][0])
    rows = [
        (
            clock_time(point.start),
            number(point.starts),
            link(
                number(point.failed),
                links.runs(state="failed", period=(point.start, point.start + width)) if point.failed else "",
            ),
            _seconds(point.mean_wait),
            _seconds(point.max_wait),
        )
        for point in reversed(points)
    ]
    charts = [chart(points, period, links) for chart in (_starts, _failures, _waits)]
    return {"charts": charts, "rows": rows}


def _starts(points: list[Point], period: Period, links: Links) -> Chart:
    starts = [point.starts for point in points]
    minutes = BUCKETS[period][0] * len(points) / 60
    note = _("%s a minute on average") % _rounded(sum(starts) / minutes)
    url = links.runs(period=period)
    return Chart("starts", _("Starts"), number(sum(starts)), url, note, _counts(points, starts, period))


def _failures(points: list[Point], period: Period, links: Links) -> Chart:
    failed = [point.failed for point in points]
    finished = sum(failed) + sum(point.completed for point in points)
    note = _("%s %% of finished runs") % number_format(100 * sum(failed) / (finished or 1), 2)
    url = links.runs(state="failed", period=(points[0].start, None))
    return Chart("failures", _("Failures"), number(sum(failed)), url, note, _counts(points, failed, period))


def _waits(points: list[Point], period: Period, links: Links) -> Chart:
    starts = sum(point.starts for point in points)
    mean = sum((point.mean_wait or 0) * point.starts for point in points) / starts if starts else None
    longest = max((point.max_wait for point in points if point.max_wait is not None), default=None)
    text = _("%(time)s: %(mean)s on average, at most %(longest)s")
    columns = [
        Column(
            point.start,
            point.mean_wait or 0,
            text
            % {
                "time": clock_time(point.start),
                "mean": _seconds(point.mean_wait),
                "longest": _seconds(point.max_wait),
            },
            peak=point.max_wait or 0,
        )
        for point in points
    ]
    drawn = plot(columns, step_for=time_step, label=_seconds, minutes_per_tick=_MINUTES_PER_TICK[period])
    note = _("on average, at most %s") % _seconds(longest) if starts else _("no run started")
    return Chart("waits", _("Waits"), _seconds(mean), links.tenants_by("oldest_wait"), note, drawn)


def _counts(points: list[Point], values: list[int], period: Period) -> Plot:
    columns = [
        Column(point.start, value, f"{clock_time(point.start)}: {number(value)}")
        for point, value in zip(points, values, strict=True)
    ]
    return plot(columns, step_for=count_step, label=_short, minutes_per_tick=_MINUTES_PER_TICK[period])


def _short(count: float) -> str:
    """Return a round count in the few characters that an axis has room for."""
    if count >= 1_000_000:
        return f"{count / 1_000_000:.0f}M"
    return f"{count / 1_000:.0f}k" if count >= 10_000 else number(int(count))


def _seconds(seconds: float | None) -> str:
    """Return a wait in one unit. Unlike `duration()`, it tells apart the waits below a second."""
    if seconds is None:
        return "-"
    units = ((86_400, _("%s d")), (3_600, _("%s h")), (60, _("%s min")), (1, _("%s s")))
    size, text = next((unit for unit in units if seconds >= unit[0]), (0.001, _("%s ms")))
    return text % _rounded(seconds / size) if seconds else "0"


def _rounded(value: float) -> str:
    """Return a number with one decimal if it is below ten and not whole."""
    rounded = round(value, 1 if value < 10 else 0)
    return number(int(rounded)) if rounded.is_integer() else number_format(rounded, 1)
