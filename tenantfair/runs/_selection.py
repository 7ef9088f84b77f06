"""Checks the filters of a bulk action and turns them into a queryset."""

from __future__ import annotations

import operator
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import reduce
from typing import Any, Final, get_args

from django.db.models import Q, QuerySet
from django.db.models.lookups import In

from tenantfair.compat import Task
from tenantfair.core import values
from tenantfair.db import plans
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.runs import pruning
from tenantfair.runs._transitions import Transition
from tenantfair.runs.views import STATE_EXPRESSION, State
from tenantfair.tenants import TENANTLESS, TENANTLESS_SCOPE, validate_tenant

_UNADMITTED: Final = Q(wake_at__isnull=False, tenant_admitted_at__isnull=True)
_ADMITTED: Final = Q(wake_at__isnull=False, tenant_admitted_at__isnull=False)
# The partial indexes that hold the runs of each state. Without them PostgreSQL reads all finished runs, too.
_INDEXED: Final[Mapping[State, tuple[Q, ...]]] = {
    "queued": (_UNADMITTED,),
    "ready": (_ADMITTED,),
    "scheduled": (_UNADMITTED, _ADMITTED),
    "claimed": (Q(claim_token__isnull=False),),
    "waiting": (Q(status="waiting"),),
    "poisoned": (Q(poisoned_at__isnull=False),),
    "failed": (Q(status="failed"),),
}


@dataclass(frozen=True, slots=True)
class Selection:
    """Checked filters. `filters` has those besides the tenant and the time, as JSON."""

    condition: Q
    scope_key: str | None
    filters: dict[str, Any]
    before: datetime | timedelta | None

    def on(self, alias: str) -> tuple[QuerySet[Run], dict[str, Any]]:
        """Return the matching runs of one database, and the filters with an age turned into its time."""
        runs = Run.objects.using(alias).filter(self.condition)
        if (before := self.before) is None:
            return runs, self.filters
        moment = pruning.cutoff(before, using=alias) if isinstance(before, timedelta) else before
        return runs.filter(enqueued_at__lt=moment), {**self.filters, "before": moment.isoformat()}


def in_states(states: Collection[State]) -> Q:
    """Return the condition that a run is in one of `states`, none of which is completed or cancelled."""
    indexes = (index for state in states for index in _INDEXED[state])
    return reduce(operator.or_, indexes) & Q(In(STATE_EXPRESSION, list(states)))


def ids_in_states(runs: QuerySet[Run], states: Collection[State]) -> list[int]:
    """Return the sorted ids of those of `runs` that are in one of `states`, as for `in_states()`.

    Each partial index gets a branch of its own. For an OR of them, or for an order by id, PostgreSQL may read
    the whole table. The branches are one statement, so a run that changes its state is not missed.
    """
    matching = runs.filter(In(STATE_EXPRESSION, list(states))).order_by().values_list("pk", flat=True)
    indexes = dict.fromkeys(index for state in states for index in _INDEXED[state])
    first, *others = (matching.filter(index) for index in indexes)
    with plans.index_scans_only(runs.db):
        return sorted(set(first.union(*others, all=True) if others else first))


def select(
    transition: Transition,
    *,
    tenant_id: object,
    task: object,
    state: object,
    queue: object,
    before: object,
) -> Selection:
    """Return what the filters select. Raises `InvalidRun` or `InvalidTenant` for a bad or no filter."""
    condition = Q()
    filters: dict[str, Any] = {}
    scope_key = None
    if tenant_id is None:
        # A task that is bound to one tenant must not select the runs of all.
        tenant_id = getattr(task, "tenant", None)
    if tenant_id is not None:
        scope_key = scope_key_of(tenant_id)
        condition &= Q(scope_key=scope_key)
    if task is not None:
        filters["task"] = _task_path(task)
        condition &= Q(task_path=filters["task"])
    if state is not None:
        filters["state"] = _states(transition, state)
        condition &= in_states(filters["state"])
    if queue is not None:
        filters["queue"] = values.label(queue, what="queue")
        condition &= Q(queue_name=filters["queue"])
    if isinstance(before, timedelta):
        before = values.delay(before, what="before")
    elif before is not None:
        before = values.moment(before, what="before")
    if scope_key is None and before is None and not filters:
        raise InvalidRun(f"to {transition.name} runs, give a filter: tenant, task, state, queue or before")
    return Selection(condition, scope_key, filters, before)


def scope_key_of(tenant_id: object) -> str:
    """Return the scope key of a tenant id or of `TENANTLESS`. Raises `InvalidTenant` for anything else."""
    return TENANTLESS_SCOPE if tenant_id is TENANTLESS else validate_tenant(tenant_id)


def _task_path(task: object) -> str:
    if isinstance(task, Task):
        return str(task.module_path)
    if isinstance(task, str) and task and task.isprintable():
        return str.__str__(task)
    raise InvalidRun(f"task is a Task or its dotted path, not {task!r:.80}")


def _states(transition: Transition, given: object) -> list[State]:
    names = list(given) if isinstance(given, Iterable) and not isinstance(given, str | bytes) else [given]
    choices = f"choose from {', '.join(transition.states)}"
    if not names:
        raise InvalidRun(f"state is empty; {choices}")
    for name in names:
        if name not in get_args(State):
            raise InvalidRun(f"{name!r:.80} is not a state; {choices}")
        if name not in transition.states:
            raise InvalidRun(f"cannot {transition.name} a {name} run; {choices}")
    return [state for state in transition.states if state in names]
