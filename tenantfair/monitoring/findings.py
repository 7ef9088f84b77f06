"""Reports a domain's current problems by comparing its figures with thresholds."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, fields
from datetime import timedelta
from typing import Final, Literal

from tenantfair.exceptions import InvalidOption
from tenantfair.monitoring import activity
from tenantfair.monitoring.figures import Figures, read
from tenantfair.monitoring.loads import Wait
from tenantfair.quantities import shown

Kind = Literal[
    "no_worker",
    "too_few_workers",
    "queue_unserved",
    "stalled",
    "long_wait",
    "backlog",
    "expired_leases",
    "failures_rising",
    "too_many_failures",
]

# The thresholds that are durations. The others are integers.
DURATIONS: Final = ("max_stall", "max_wait")

# Failures are judged over this many minutes, the current one included, against the rest of the hour.
RECENT_MINUTES: Final = 5
# Fewer failures, or a smaller fraction of the finished runs, are never "rising".
_FEWEST_FAILURES: Final = 5
_SMALLEST_FRACTION: Final = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class Thresholds:
    """What counts as a problem. None turns a check off."""

    # How long a tenant that could start a run may go without a start.
    max_stall: timedelta | None = timedelta(minutes=1)
    # How long a due run may wait if no limit explains it.
    max_wait: timedelta | None = None
    max_due: int | None = None
    min_workers: int | None = 1
    max_expired_leases: int | None = 0
    # Runs that failed in the recent minutes.
    max_failures: int | None = None
    # The factor by which the failure rate may rise.
    max_failure_rise: int | None = 2

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            kind = timedelta if field.name in DURATIONS else int
            if value is not None and (type(value) is not kind or value < kind(0)):
                message = f"{field.name} is None or a non-negative {kind.__name__}, not {shown(value)}"
                raise InvalidOption(field.name, message)


@dataclass(frozen=True, slots=True)
class Problem:
    """One finding. `value` and `threshold` are seconds if there is a `wait`, and otherwise counts."""

    kind: Kind
    value: float
    threshold: float
    # In English, and without a tenant's name.
    message: str
    # The worst wait, which names the tenant and the queue.
    wait: Wait | None = None


def problems(
    *, thresholds: Thresholds | None = None, figures: Figures | None = None, using: str | None = None
) -> list[Problem]:
    """Return what is wrong now, the gravest first. Pass `figures` to reuse an earlier reading."""
    figures = figures or read(using=using)
    thresholds = thresholds or Thresholds()
    checks = (_workers, _stalls, _long_waits, _runs, _failures)
    return [problem for check in checks for problem in check(figures, thresholds)]


def _workers(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    live, least = figures.totals.live_workers, thresholds.min_workers or 0
    if live == 0 < least:
        yield Problem("no_worker", live, least, f"No worker is alive. Due runs: {figures.totals.due}.")
    elif live < least:
        yield Problem("too_few_workers", live, least, f"Live workers: {live}, fewer than {least}.")


def _stalls(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    if thresholds.max_stall is None:
        return
    worst: dict[Kind, Wait] = {}
    for wait in sorted(figures.waits(), key=lambda wait: wait.stalled_for, reverse=True):
        if wait.stalled_for > thresholds.max_stall:
            is_unserved = wait.cause == "no_worker" and wait.queue and figures.totals.live_workers > 0
            worst.setdefault("queue_unserved" if is_unserved else "stalled", wait)
    for kind, wait in sorted(worst.items()):
        seconds = wait.stalled_for.total_seconds()
        if kind == "queue_unserved":
            message = f"No worker serves the queue {wait.queue!r}, where a run has waited {seconds:.0f} s."
        else:
            message = f"A tenant that could start a run has had no start for {seconds:.0f} s ({wait.cause})."
        yield Problem(kind, seconds, thresholds.max_stall.total_seconds(), message, wait)


def _long_waits(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    worst = max(figures.waits(), key=lambda wait: wait.unexplained, default=None)
    if worst and thresholds.max_wait is not None and worst.unexplained > thresholds.max_wait:
        seconds = worst.unexplained.total_seconds()
        message = f"A due run has waited {seconds:.0f} s, and no limit holds it back ({worst.cause})."
        yield Problem("long_wait", seconds, thresholds.max_wait.total_seconds(), message, worst)


def _runs(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    expired, most = figures.totals.expired_leases, thresholds.max_expired_leases
    if most is not None and expired.value > most:
        yield Problem("expired_leases", expired.value, most, f"Runs whose lease has expired: {expired}.")
    due, most = figures.totals.due, thresholds.max_due
    if most is not None and due.value > most:
        yield Problem("backlog", due.value, most, f"Due runs: {due}, more than {most}.")


def _failures(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    most, rise = thresholds.max_failures, thresholds.max_failure_rise
    if most is None and rise is None:
        return
    points = activity.corrected_series("hour", using=figures.using)
    failed, finished = _outcomes(points[-RECENT_MINUTES:])
    message = f"Failed in the last {RECENT_MINUTES} minutes: {failed} of {finished} finished runs"
    if most is not None and failed > most:
        yield Problem("too_many_failures", failed, most, f"{message}, more than {most}.")
    if rise is not None:
        failed_before, finished_before = _outcomes(points[:-RECENT_MINUTES])
        usual = failed_before / (finished_before or 1)
        expected = max(finished * max(usual * rise, _SMALLEST_FRACTION), _FEWEST_FAILURES - 1)
        if failed > expected:
            yield Problem("failures_rising", failed, int(expected), f"{message}; before that, {usual:.0%}.")


def _outcomes(points: list[activity.Point]) -> tuple[int, int]:
    """Return how many runs failed, and how many finished."""
    failed = sum(point.failed for point in points)
    return failed, failed + sum(point.completed for point in points)
