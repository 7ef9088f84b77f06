"""Counts all due runs by task and queue, a page at a time, and keeps a day of their totals.

The survey takes the steps. No index has the tasks, so only this count finds one in the middle of a flood.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Final, Literal, NamedTuple

from django.db.models import Count

from tenantfair.db import Database
from tenantfair.db.plans import without_sorts
from tenantfair.models import Run, Survey
from tenantfair.runs.states import IS_RETRYING
from tenantfair.utils.quantities import DAY, HOUR

RUNS_PER_STEP: Final = 20_000
# Bounds the stored row, however many tasks and queues there are.
_MOST_NAMES: Final = 500
# The groups of a count that began more seconds ago are ignored.
_LIFETIME: Final = 1800
_MINUTE: Final = 60
_EPOCH: Final = datetime.fromtimestamp(0, UTC)

Column = Literal["task_path", "queue_name"]
# By column and name: the number of runs, then the due time in microseconds and the id of the first.
_Groups = dict[str, dict[str, list[int]]]


class DueRuns(NamedTuple):
    """The due runs of one task or queue, and where the first stands among all due runs."""

    number: int
    first_due_at: datetime
    first_id: int


@dataclass
class Backlog:
    """The column `Survey.backlog`. Times are seconds since the epoch, by the database's clock."""

    # The count that is under way: when it began, the due time and id of its last run, and what it has found.
    began_at: float = 0.0
    after: list[int] | None = None
    total: int = 0
    current_retrying: int = 0
    current: _Groups = field(default_factory=dict)
    # The retrying runs and the groups of the last whole count.
    retrying: int = 0
    finished: _Groups = field(default_factory=dict)
    # Pairs of time and total, the oldest first.
    history: list[tuple[float, int]] = field(default_factory=list)

    def is_recent(self, now: datetime) -> bool:
        """Return whether there is a whole count that is not too old."""
        return bool(self.history) and now.timestamp() - self.history[-1][0] <= _LIFETIME

    def groups(self, by: Column, now: datetime) -> dict[str, DueRuns]:
        """Return the due runs of each task or queue at the last count, unless that is too old."""
        stored = self.finished.get(by, {}) if self.is_recent(now) else {}
        return {name: DueRuns(number, _time(due), pk) for name, (number, due, pk) in stored.items()}

    def step(self, now: datetime, using: str) -> bool:
        """Count the next due runs, and return whether they were the last."""
        if self.after is None:
            self.began_at, self.total, self.current_retrying = now.timestamp(), 0, 0
        params = {
            "until": datetime.fromtimestamp(self.began_at, UTC),
            "after_time": _time(self.after[0]) if self.after else datetime.min.replace(tzinfo=UTC),
            "after_id": self.after[1] if self.after else 0,
            "limit": RUNS_PER_STEP,
        }
        with without_sorts(using):
            rows = Database(using).rows("count_due_page", params)
        tried = [pk for *_, ids, _ in rows for pk in ids or ()]
        self.current_retrying += (
            Run.objects.using(using).filter(pk__in=tried).aggregate(n=Count("pk", filter=IS_RETRYING))["n"]
        )
        before = self.total
        for task_path, queue_name, number, first, *_ in rows:
            self.total += number
            self._add("task_path", task_path, number, first)
            self._add("queue_name", queue_name, number, first)
        if self.total - before == RUNS_PER_STEP:
            self.after = max(last for *_, last in rows)
            return False
        self.after, self.current, self.finished = None, {}, self.current
        self.retrying = self.current_retrying
        self.remember(self.began_at, self.total)
        return True

    def remember(self, now: float, total: int) -> None:
        """Add a total to the history, which keeps one a minute for an hour, and then two an hour."""
        last_of_interval = {
            at // (_MINUTE if now - at <= HOUR + _MINUTE else HOUR / 2): (at, due)
            for at, due in self.history
            if 0 < now - at <= DAY + HOUR
        }
        self.history = [*last_of_interval.values(), (now, total)]

    def _add(self, by: Column, name: str, number: int, first: list[int]) -> None:
        groups = self.current.setdefault(by, {})
        if name in groups or len(groups) < _MOST_NAMES:
            counted, *earliest = groups.get(name, [0, *first])
            groups[name] = [counted + number, *min(earliest, first)]


def read_backlog(using: str) -> Backlog:
    """Return what the survey has stored, which is empty until a worker has counted."""
    return Backlog(**Survey.objects.using(using).values_list("backlog", flat=True).first() or {})


def _time(microseconds: int) -> datetime:
    return _EPOCH + timedelta(microseconds=microseconds)
