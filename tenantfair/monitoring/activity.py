"""Reads and writes the roll-ups of starts, outcomes and waits over the last hour or day."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final, Literal, NamedTuple

from tenantfair import databases
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import InvalidOption, RunPoisoned
from tenantfair.models import AuditEntry
from tenantfair.models.runs import FAILED_AT, HAS_FAILED, Run
from tenantfair.monitoring.workers import send_report
from tenantfair.utils.quantities import is_integer, shown

Period = Literal["hour", "day"]

# The width of a period's buckets in seconds, and their number.
BUCKETS: Final = {"hour": (60, 60), "day": (1800, 48)}
# How many pairs of task and error a bucket stores. Further pairs are counted together.
MAX_GROUPS: Final = 50
# The error class under which poisoned runs are counted.
POISONED: Final = f"{RunPoisoned.__module__}.{RunPoisoned.__qualname__}"
# How many failed runs are read to complete the roll-ups.
LATEST_FAILURES: Final = 1000
# The actions of the history that take runs out of the backlog, and the names of the states of due runs.
_EMPTYING: Final = ("cancel_many", "remove_tenant", "move_finished")
_DUE: Final = frozenset({"due", "queued", "ready"})
# How many entries of the history are searched for them.
LATEST_ENTRIES: Final = 1000
_OTHER: Final = ("", "")
# A task path and an error class of this length fit into an index entry, whatever their characters.
_LONGEST_NAME: Final = 300


class Point(NamedTuple):
    """The activity in one bucket. Waits are seconds from due to start, and None without a start."""

    start: datetime
    starts: int
    completed: int
    # Runs that failed permanently or were poisoned.
    failed: int
    # Attempts that raised, lost their process or could not be started, and will be repeated.
    retried: int
    mean_wait: float | None
    max_wait: float | None


class FailureGroup(NamedTuple):
    """The runs of one task that failed permanently with one class of error."""

    task_path: str
    error_class: str
    count: int  # type: ignore[assignment]
    last_at: datetime

    @property
    def is_other(self) -> bool:
        """Whether this counts the failures beyond the limit of groups. Both names are empty then."""
        return not self.task_path


def series(period: Period, *, using: str | None = None) -> list[Point]:
    """Return the last hour by minute or the last day by half hour, oldest first and without gaps.

    The last point is still filling. Raises `InvalidOption` for another period.
    """
    window = _window(period)
    return [Point(*row) for row in databases.get(using).rows("activity_series", window)]


def corrected_series(period: Period, *, using: str) -> list[Point]:
    """Return `series(period)`, plus those of the latest failed runs that no worker has counted.

    Workers do not count the runs that `leases.reap()` or `testing.drain()` ends, and a killed worker loses
    its last counts.
    """
    points = series(period, using=using)
    starts = [point.start for point in points]
    failures = Run.objects.using(using).filter(HAS_FAILED).annotate(at=FAILED_AT).filter(at__gte=starts[0])
    with index_scans_only(using):
        times = failures.order_by("-at").values_list("at", flat=True)[:LATEST_FAILURES]
        stored = Counter(bisect_right(starts, at) - 1 for at in times)
    # A worker may count a failure in the bucket after its own, so only the difference of the sums is added.
    missing = stored.total() - sum(point.failed for point in points)
    for index in sorted(stored):
        added = max(min(stored[index] - points[index].failed, missing), 0)
        points[index] = points[index]._replace(failed=points[index].failed + added)
        missing -= added
    return points


def cancels_since(since: datetime, *, using: str) -> list[tuple[float, int | None]]:
    """Return when runs were cancelled or moved in bulk, and how many were due if the history says so."""
    entries = AuditEntry.objects.using(using).filter(at__gte=since).order_by("-at", "-id")
    with index_scans_only(using):
        latest = list(entries.values_list("at", "action", "before", "after")[:LATEST_ENTRIES])
    cancels: list[tuple[float, int | None]] = []
    for at, action, filters, counts in latest:
        if action not in _EMPTYING or "part_of" in counts:
            continue
        states = set(filters.get("state") or ["due", "any"])
        if counts.get("changed") != 0 and states & {*_DUE, "retrying"}:
            cancels.append((at.timestamp(), counts.get("changed") if states <= _DUE else None))
    return cancels


def failure_groups(period: Period, *, limit: int = 20, using: str | None = None) -> list[FailureGroup]:
    """Return up to `limit` groups of the failures that `series(period)` counts, the most frequent first."""
    window = _window(period)
    if not is_integer(limit, 1, 2**31 - 1):
        raise InvalidOption("limit", f"limit is a positive integer, not {shown(limit)}")
    rows = databases.get(using).rows("activity_failures", window | {"limit": limit})
    return [FailureGroup(*row) for row in rows]


def _window(period: object) -> dict[str, int]:
    if not isinstance(period, str) or period not in BUCKETS:
        raise InvalidOption("period", f'period is "hour" or "day", not {shown(period)}')
    seconds, buckets = BUCKETS[period]
    return {"seconds": seconds, "buckets": buckets}


@dataclass(slots=True, kw_only=True)
class Tally:
    """Activity that is not stored yet. `failures` counts by task path and error class."""

    starts: int = 0
    completed: int = 0
    retried: int = 0
    total_wait: float = 0.0
    max_wait: float = 0.0
    failures: Counter[tuple[str, str]] = field(default_factory=Counter)

    def add_failure(self, task_path: str, error_class: str) -> None:
        """Count a run that failed permanently."""
        group = (task_path[:_LONGEST_NAME], error_class[:_LONGEST_NAME])
        fits = task_path and (group in self.failures or len(self.failures) < MAX_GROUPS)
        self.failures[group if fits else _OTHER] += 1


def record(tally: Tally, *, age: timedelta = timedelta(0), using: str | None = None) -> None:
    """Add `tally` to the buckets of the moment `age` ago, by the database's clock."""
    params = {
        "age": age,
        "widths": [seconds for seconds, _ in BUCKETS.values()],
        "starts": tally.starts,
        "completed": tally.completed,
        "failed": tally.failures.total(),
        "retried": tally.retried,
        "total_wait": tally.total_wait,
        "max_wait": tally.max_wait,
        "tasks": [task for task, _ in tally.failures],
        "errors": [error for _, error in tally.failures],
        "counts": list(tally.failures.values()),
        "groups": MAX_GROUPS,
    }
    send_report(databases.get(using), "activity_add", params)


def prune(*, using: str | None = None) -> None:
    """Delete the buckets that are older than their period."""
    database = databases.get(using)
    for seconds, buckets in BUCKETS.values():
        kept = timedelta(seconds=seconds * buckets)
        send_report(database, "activity_prune", {"seconds": seconds, "kept": kept})
