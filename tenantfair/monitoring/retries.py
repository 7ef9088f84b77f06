"""Counts the retrying runs among a bounded number of due and scheduled ones.

They have no index of their own, because every write of a run would pay for it. Only the repeating runs have
one: those that were given back, or have failed four times in a row.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, cast

from django.contrib.postgres.expressions import ArraySubquery
from django.db.models import BooleanField, Case, ExpressionWrapper, F, OuterRef, Q, QuerySet, Value, When

from tenantfair.db.plans import index_scans_only
from tenantfair.models import Partition, Run
from tenantfair.models.runs import IS_REPEATING, PAST_FAILURES
from tenantfair.monitoring.loads import Count
from tenantfair.policy.aside import IS_ASIDE
from tenantfair.policy.inspection import COUNT_LIMIT
from tenantfair.runs.states import GROUPS, IS_NOT_IMPORTABLE, IS_RETRYING, IS_TIMED_WAIT, SLICES

# How many due runs are examined, and how many scheduled ones. The earliest come first.
WINDOW: Final = 5_000
# How many repeating runs are examined.
REPEATING_PER_PAGE: Final = 500
_REPEATING_PAGES: Final = 4
# How many runs are examined for earlier starts.
_SAMPLE: Final = 200


@dataclass(frozen=True, slots=True)
class Retries:
    """The retrying runs that were found. The count is a lower bound unless all runs were examined."""

    count: Count
    by_task: Counter[str]
    # By task: those that a worker gave back because it could not import the task.
    not_importable: Counter[str]
    # By task: their failed attempts, and the primary key of one of them.
    attempts: Counter[str]
    examples: Mapping[str, int]
    # Those that are not due yet, or None if not all scheduled runs were examined.
    scheduled: int | None = None
    # By "queued" and "scheduled": how many of the examined runs are shown as retrying or waiting instead.
    apart: Counter[str] = field(default_factory=Counter)


class Apart(NamedTuple):
    """A tenant's runs that its number of due runs must leave out, or cannot see."""

    retrying: int
    held_by_paused_tasks: Count


NONE_APART: Final = Apart(0, Count(0))


class Restarts(NamedTuple):
    """The sampled runs that have started before, and whether the sample left runs out."""

    rows: list[dict[str, Any]]
    is_cut: bool


def read_restarts(*sources: QuerySet[Run]) -> Restarts:
    """Return the runs that have started before among the first of each source. `since` is the first start."""
    columns = ("pk", "task_path", "scope_key", "queue_name", "last_attempted_at")
    derived = {
        "since": F("started_at"),
        "is_failing": Q(IS_RETRYING, failures__gt=PAST_FAILURES, claim_abandons=0),
        "is_snoozed": ~IS_RETRYING & ~IS_TIMED_WAIT,
    }
    seen = [list(runs.values(*columns, **derived)[:_SAMPLE]) for runs in sources]
    started = [row for rows in seen for row in rows if row["since"] and row["last_attempted_at"]]
    return Restarts(started, _SAMPLE in map(len, seen))


def read_retries(runs: QuerySet[Run], scope_key: str | None = None) -> Retries:
    """Return the retrying runs among `runs`, of one tenant or of all."""

    def only(condition: Q, column: str) -> Case:
        return Case(When(condition, then=column))

    columns = {
        "task": only(IS_RETRYING, "task_path"),
        "missing": only(IS_NOT_IMPORTABLE, "task_path"),
        "attempts": F("failures") + F("claim_attempts") + F("claim_abandons"),
    }
    first, *others = (
        SLICES[state]
        .of(runs, scope_key)
        .values("pk", "scope_key", part=Value(state), is_wait=only(IS_TIMED_WAIT, "pk"), **columns)[
            : WINDOW + 1
        ]
        for state in GROUPS["retrying"]
    )
    with index_scans_only(runs.db):
        rows: list[Any] = list(first.union(*others, all=True))
        scheduled = [row["task"] is not None for row in rows if row["part"] == "scheduled"]
        apart = Counter(
            row["part"]
            for row in rows
            if row["task"] is not None or (row["is_wait"] and row["part"] == "scheduled")
        )
        is_exact = all(seen <= WINDOW for seen in Counter(row["part"] for row in rows).values())
        if not is_exact:
            # The findings name these runs, so no backlog may hide them from the count.
            own = runs if scope_key is None else runs.filter(scope_key__range=(scope_key, scope_key))
            rows += read_repeating(own.values("pk", "scope_key", **columns))[0]
    found = {row["pk"]: row for row in rows if row["task"] is not None}.values()
    failed = Counter[str]()
    for row in found:
        failed[row["task"]] += row["attempts"]
    return Retries(
        Count(len(found), "exact" if is_exact else "at_least"),
        by_task=Counter(row["task"] for row in found),
        not_importable=Counter(row["missing"] for row in found if row["missing"]),
        attempts=failed,
        examples={row["task"]: row["pk"] for row in found},
        scheduled=sum(scheduled) if len(scheduled) <= WINDOW else None,
        apart=apart,
    )


def read_apart(scope_keys: Collection[str], *, using: str) -> dict[str, Apart]:
    """Return for each tenant what is among its first due runs, and among those that are set aside."""
    runs, scope_key = Run.objects.all(), cast(str, OuterRef("pk"))
    due = (
        SLICES["queued"]
        .of(runs, scope_key)
        .values(is_retrying=ExpressionWrapper(IS_RETRYING, BooleanField()))
    )
    held = SLICES["scheduled"].of(runs, scope_key).filter(IS_ASIDE).values(is_held=Value(True))
    arrays = ArraySubquery(due[:COUNT_LIMIT]), ArraySubquery(held[:COUNT_LIMIT])
    with index_scans_only(using):
        rows = list(Partition.objects.using(using).filter(pk__in=scope_keys).values_list("pk", *arrays))
    return {
        key: Apart(due.count(True), Count(len(held), "exact" if len(held) < COUNT_LIMIT else "at_least"))
        for key, due, held in rows
    }


def read_repeating(values: QuerySet[Run, Any]) -> tuple[list[dict[str, Any]], bool]:
    """Return the repeating runs among `values`, which include `scope_key`, and whether there may be more.

    Each page begins with a new tenant, so that the runs of one cannot hide those of all later ones.
    """
    rest = ordered = values.filter(IS_REPEATING).order_by("scope_key", "id")
    rows: list[dict[str, Any]] = []
    for _ in range(_REPEATING_PAGES):
        page = list(rest[:REPEATING_PER_PAGE])
        rows += page
        if len(page) < REPEATING_PER_PAGE:
            break
        rest = ordered.filter(scope_key__gt=page[-1]["scope_key"])
    return rows, len(rows) >= REPEATING_PER_PAGE
