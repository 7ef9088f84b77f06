"""Counts the retrying runs among a bounded number of due and scheduled ones.

They have no index of their own, because every write of a run would pay for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from django.db.models import Case, F, Q, QuerySet, Value, When

from tenantfair.db.plans import index_scans_only
from tenantfair.models import Run
from tenantfair.monitoring.loads import Count
from tenantfair.runs.states import GROUPS, IS_NOT_IMPORTABLE, IS_RETRYING, SLICES

# How many due runs are examined, and how many scheduled ones. The earliest come first.
WINDOW: Final = 5_000


@dataclass(frozen=True, slots=True)
class Retries:
    """The retrying runs that were found. The count is a lower bound unless all runs were examined."""

    count: Count
    by_task: Counter[str]
    by_tenant: Counter[str]
    # By task: those that a worker gave back because it could not import the task.
    not_importable: Counter[str]
    # By task: their failed attempts, and the primary key of one of them.
    attempts: Counter[str]
    examples: Mapping[str, int]


def read_retries(runs: QuerySet[Run], scope_key: str | None = None) -> Retries:
    """Return the retrying runs among `runs`, of one tenant or of all, with one statement."""

    def only(condition: Q, column: str) -> Case:
        return Case(When(condition, then=column))

    columns = (only(IS_RETRYING, "task_path"), only(IS_RETRYING, "scope_key"))
    attempts = F("failures") + F("claim_attempts") + F("claim_abandons")
    first, *others = (
        SLICES[state]
        .of(runs, scope_key)
        .values_list(Value(state), *columns, only(IS_NOT_IMPORTABLE, "task_path"), attempts, "pk")[
            : WINDOW + 1
        ]
        for state in GROUPS["retrying"]
    )
    with index_scans_only(runs.db):
        rows = list(first.union(*others, all=True))
    is_exact = all(seen <= WINDOW for seen in Counter(row[0] for row in rows).values())
    found = [row[1:] for row in rows if row[1] is not None]
    failed = Counter[str]()
    for task, _, _, number, _ in found:
        failed[task] += number
    return Retries(
        Count(len(found), "exact" if is_exact else "at_least"),
        by_task=Counter(task for task, *_ in found),
        by_tenant=Counter(tenant for _, tenant, *_ in found),
        not_importable=Counter(task for _, _, task, *_ in found if task),
        attempts=failed,
        examples={task: pk for task, *_, pk in found},
    )
