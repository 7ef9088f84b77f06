"""Adds up runs by task or by queue.

No index of runs has either, so it groups the first `WINDOW` runs of each state's index.
`add_hidden()` finds the groups that a flood keeps out of those.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final

from django.contrib.postgres.expressions import ArraySubquery
from django.db import models
from django.db.models import F, Q, QuerySet

from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only, without_indexes, without_sorts
from tenantfair.models import Run
from tenantfair.monitoring.backlog import Column, DueRuns
from tenantfair.monitoring.loads import Count, Wait
from tenantfair.runs.states import IS_RETRYING, IS_TIMED_WAIT, SLICES, WORD_EXPRESSION, State

WINDOW: Final = 10_000
# `depths()` reads so many runs for each of so many waits.
_LANE_ROWS: Final = 1000
_LANES: Final = 100
# `add_hidden()` reads so many failures of each of so many tasks.
_FAILED_ROWS: Final = 100
_FAILED_TASKS: Final = 500

# The word under which each state of an unfinished run is counted.
_COUNTED_AS: Final[dict[State, str]] = {
    "claimed": "running",
    "queued": "due",
    "ready": "due",
    "scheduled": "scheduled",
    "waiting": "waiting",
    "poisoned": "poisoned",
}
_OUTCOMES: Final = ("completed", "failed", "cancelled")
WORDS: Final = ("running", "due", "scheduled", "retrying", "waiting", "poisoned", *_OUTCOMES)
_DURATION: Final = F("finished_at") - F("last_attempted_at")
_BEHIND_KEY: Final = models.Count("serial_key", filter=Q(key_held_since=None))
_OTHER_WORDS: Final = {
    "retrying": models.Count("pk", filter=IS_RETRYING),
    "waiting": models.Count("pk", filter=IS_TIMED_WAIT & ~IS_RETRYING),
}
_ALSO_CUT: Final = {"queued": ("retrying",), "scheduled": ("retrying", "waiting")}
_HAS_ENDED_ITSELF: Final = ~Q(status="cancelled")


@dataclass(slots=True)
class Group:
    """The runs of one task or queue. Durations are those of the last attempts of its finished runs."""

    # By the words of the states.
    counts: Counter[str] = field(default_factory=Counter)
    mean_duration: timedelta | None = None
    max_duration: timedelta | None = None
    # Those of its waiting runs that wait for a serial key.
    behind_keys: int = 0

    @property
    def ended(self) -> int:
        return self.counts["completed"] + self.counts["failed"]

    @property
    def failure_rate(self) -> float | None:
        """The fraction of those that failed."""
        return self.counts["failed"] / self.ended if self.ended else None


@dataclass(slots=True)
class Breakdown:
    """The groups by name. `cut_short` has the words of the states with more runs than were read."""

    groups: defaultdict[str, Group] = field(default_factory=lambda: defaultdict(Group))
    cut_short: set[str] = field(default_factory=set)
    # How many finished runs were read, and when the earliest of them ended.
    finished: int = 0
    since: datetime | None = None
    # By name and word: counts that include runs beyond the ones read.
    beyond: dict[tuple[str, str], Count] = field(default_factory=dict)

    def count(self, name: str, word: str) -> Count:
        """Return a group's number of runs in a state."""
        seen = Count(self.groups[name].counts[word], "at_least" if word in self.cut_short else "exact")
        beyond = self.beyond.get((name, word), seen)
        return beyond if beyond.is_exact else max(seen, beyond, key=int)


def read(by: Column, runs: QuerySet[Run], scope_keys: Collection[str] | None = None) -> Breakdown:
    """Group `runs`. A queryset that is limited to some tenants needs their `scope_keys` to stay bounded."""
    found = Breakdown()
    # With statistics from before a flood, the planner might sort all of it instead.
    with index_scans_only(runs.db), without_sorts(runs.db) if scope_keys is None else nullcontext():
        for state, word in _COUNTED_AS.items():
            rows = _grouped(by, runs, state, scope_keys, **_OTHER_WORDS, behind_key=_BEHIND_KEY)
            for row in rows:
                apart = {
                    "retrying": row["retrying"],
                    "waiting": row["waiting"] if state == "scheduled" else 0,
                }
                found.groups[row[by]].counts.update(apart)
                found.groups[row[by]].counts[word] += row["total"] - sum(apart.values())
                found.groups[row[by]].behind_keys += row["behind_key"]
            if sum(row["total"] for row in rows) >= WINDOW:
                found.cut_short |= {word, *_ALSO_CUT.get(state, ())}
        rows = _grouped(
            by,
            runs,
            "completed",
            scope_keys,
            **{status: models.Count("pk", filter=Q(status=status)) for status in _OUTCOMES},
            mean=models.Avg(_DURATION, filter=_HAS_ENDED_ITSELF),
            longest=models.Max(_DURATION, filter=_HAS_ENDED_ITSELF),
            since=models.Min("finished_at"),
        )
    for row in rows:
        group = found.groups[row[by]]
        group.counts.update({status: row[status] for status in _OUTCOMES})
        group.mean_duration, group.max_duration = row["mean"], row["longest"]
    found.finished = sum(row["total"] for row in rows)
    if found.finished >= WINDOW:
        found.cut_short.update(_OUTCOMES)
    found.since = min((row["since"] for row in rows), default=None)
    return found


def add_hidden(found: Breakdown, by: Column, surveyed: Mapping[str, DueRuns], *, using: str) -> None:
    """Add the groups of all tenants whose due or failed runs lie beyond the ones read."""
    with index_scans_only(using), without_sorts(using):
        if "due" in found.cut_short:
            found.beyond |= {(name, "due"): Count(due.number, "surveyed") for name, due in surveyed.items()}
            # These are what has arrived since the survey, and they need no worker.
            newest = SLICES["queued"].of(Run.objects.using(using), None).reverse()
            rows = newest.values_list(by, WORD_EXPRESSION)[:WINDOW]
            for name, due in Counter(name for name, word in rows if word == "due").items():
                found.groups[name].counts |= Counter(due=due)
        if "failed" in found.cut_short and by == "task_path":
            sizes = {"tasks": _FAILED_TASKS, "count_limit": _FAILED_ROWS}
            for name, failed, is_exact in Database(using).rows("count_failed_tasks", sizes):
                found.beyond[name, "failed"] = Count(failed, "exact" if is_exact else "at_least")
    for name, _ in found.beyond:
        found.groups.setdefault(name, Group())


def depths(waits: Iterable[Wait], *, using: str) -> Counter[str]:
    """Return lower bounds of the due runs in the queues of `waits`, even behind another's flood."""
    # Each queue's first wait comes before the second one of any.
    ranks: dict[tuple[str, str | None], int] = {}
    seen: Counter[str | None] = Counter()
    for wait in waits:
        seen[wait.queue] += 1
        ranks.setdefault((wait.scope_key, wait.queue), seen[wait.queue])
    pairs = sorted(ranks, key=ranks.__getitem__)[:_LANES]
    params = {"scope_keys": [key for key, _ in pairs], "queues": [queue for _, queue in pairs]}
    with index_scans_only(using):
        return Counter(dict(Database(using).rows("count_queues", params | {"count_limit": _LANE_ROWS})))


def _grouped(
    by: str, runs: QuerySet[Run], state: State, scope_keys: Collection[str] | None, **aggregates: Any
) -> list[dict[str, Any]]:
    index = SLICES[state]
    if scope_keys is None:
        window = index.of(runs, None)
    elif len(scope_keys) == 1:
        # If the planner saw an equality on the tenant, it could take the order from the primary key.
        window = index.of(without_indexes(runs) if runs.query.where else runs, *scope_keys)
    else:
        order = index.scope_order
        order = order if order[0].endswith("scope_key") else ("scope_key", *order)
        window = runs.filter(index.scope_rows, scope_key__in=scope_keys).order_by(*order)
    # As an array, so that no plan walks the primary key to join it.
    ids = models.Func(ArraySubquery(window.values("pk")[:WINDOW]), function="ANY")
    is_read = models.Func(
        F("pk"), ids, template="%(expressions)s", arg_joiner=" = ", output_field=models.BooleanField()
    )
    grouped = Run.objects.using(runs.db).filter(is_read).order_by().values(by)
    return list(grouped.annotate(total=models.Count("pk"), **aggregates))
