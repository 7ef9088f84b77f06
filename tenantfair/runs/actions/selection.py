"""Validates the filters of a bulk action, and finds the runs and the databases that they select."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import reduce
from operator import or_
from typing import Any, get_args

from django.db import Error
from django.db.models import Count, Q, QuerySet

from tenantfair import databases, frameworks
from tenantfair.compat import Task
from tenantfair.core import values
from tenantfair.core.task_paths import paths_of
from tenantfair.core.values import stored_key
from tenantfair.db import Database, plans
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.policy import placement
from tenantfair.runs.states import (
    CANCEL,
    GROUPS,
    WORD_EXPRESSION,
    State,
    Transition,
    Word,
    ids_in_states,
    indexes_of,
    is_in,
    is_named,
    states_named,
    task_paths_in_states,
)
from tenantfair.tenants import TENANTLESS, TENANTLESS_SCOPE, validate_tenant
from tenantfair.utils.quantities import shown


@dataclass(frozen=True, slots=True)
class Selection:
    """Validated filters. `condition` leaves out the task and the time; `filters` is for the history."""

    transition: Transition
    condition: Q
    scope_key: str | None
    filters: dict[str, Any]
    before: datetime | timedelta | None

    def on(self, database: Database) -> tuple[QuerySet[Run], dict[str, Any]]:
        """Return the matching runs of one database, and the filters with an age converted to a time."""
        runs, filters = self._of_any_task(database)
        runs = runs.filter(self._not_spared())
        if path := filters.get("task"):
            # Runs keep the path that their task had when they were enqueued.
            stored = () if frameworks.is_foreign(path) else task_paths_in_states(runs, self.transition.states)
            runs = runs.filter(task_path__in=sorted(paths_of(path, stored)))
        return runs, filters

    def census(self, database: Database) -> Counter[tuple[str, str]]:
        """Count the runs that match all filters but the task, by task and `Word`."""
        runs = self._of_any_task(database)[0].filter(is_in(self.transition.states), self._not_spared())
        groups = runs.values_list("task_path", WORD_EXPRESSION).annotate(number=Count("*"))
        census: Counter[tuple[str, str]] = Counter()
        with plans.index_scans_only(database.alias):
            for index in indexes_of(self.transition.states):
                census.update({(task, word): number for task, word, number in groups.filter(index)})
        return census

    def count_spared(self, database: Database) -> int:
        """Count the runs of `on_end` tasks that match the filters, and are left out."""
        if not (kept := self._not_spared()):
            return 0
        return len(ids_in_states(self._of_any_task(database)[0].exclude(kept), self.transition.states))

    def _not_spared(self) -> Q:
        return not_spared(self.transition, names_task="task" in self.filters)

    def _of_any_task(self, database: Database) -> tuple[QuerySet[Run], dict[str, Any]]:
        runs = Run.objects.using(database.alias).filter(self.condition)
        if (before := self.before) is None:
            return runs, self.filters
        moment = database.now() - before if isinstance(before, timedelta) else before
        return runs.filter(enqueued_at__lt=moment), {**self.filters, "before": moment.isoformat()}


def select(
    transition: Transition,
    *,
    tenant_id: object,
    task: object,
    state: object,
    queue: object,
    before: object,
    serial_key: object = None,
    unique_key: object = None,
) -> Selection:
    """Return the selection. Raises `InvalidRun` or `InvalidTenant` if a filter is bad or none is given."""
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
    if state is not None:
        filters["state"] = _states(transition, state)
        # A retry reaches retrying runs only if it names them.
        states = dict.fromkeys(each for name in filters["state"] for each in states_named(name))
        transition = replace(transition, states=tuple(states))
        condition &= reduce(or_, map(is_named, filters["state"]))
    if queue is not None:
        filters["queue"] = values.label(queue, what="queue")
        condition &= Q(queue_name=filters["queue"])
    for name, key in {"serial_key": serial_key, "unique_key": unique_key}.items():
        if key is not None:
            condition &= Q((name, stored_key(key, name)))
            if "failed" not in transition.states:
                condition &= Q(finished_at=None)  # the condition of the key's index
            # A key is made from the arguments, which the history's readers may not see.
            filters[name] = True
    if isinstance(before, timedelta | str):
        before = values.delay(values.unambiguous(before, what="before"), what="before")
    elif before is not None:
        before = values.moment(before, what="before")
    if scope_key is None and before is None and not filters:
        raise InvalidRun(f"to {transition.name} runs, give a filter: tenant, task, state, queue or before")
    return Selection(transition, condition, scope_key, filters, before)


def not_spared(transition: Transition, *, names_task: bool) -> Q:
    """Return the filter that keeps a bulk cancel from the runs of `on_end` tasks, unless it names a task."""
    return Q(followed_end__isnull=True) if transition.name == CANCEL.name and not names_task else Q()


def scope_key_of(tenant_id: object) -> str:
    """Return the scope key of a tenant id or of `TENANTLESS`. Raises `InvalidTenant` for anything else."""
    return TENANTLESS_SCOPE if tenant_id is TENANTLESS else validate_tenant(tenant_id)


def _task_path(task: object) -> str:
    if isinstance(task, Task):
        return str(task.module_path)
    if isinstance(task, str) and task and task.isprintable():
        return str.__str__(task)
    raise InvalidRun(f"task is a Task or its dotted path, not {shown(task)}")


def state_names(transition: Transition) -> list[str]:
    """Return the values of the filter `state` that a transition takes, the operator's words first."""
    names = dict.fromkeys([*get_args(Word), *GROUPS, *get_args(State)])
    return [name for name in names if name == "retrying" or set(states_named(name)) <= set(transition.states)]


def _states(transition: Transition, given: object) -> list[str]:
    names = list(given) if isinstance(given, Iterable) and not isinstance(given, str | bytes) else [given]
    allowed = state_names(transition)
    choices = f"choose from {', '.join(name for name in allowed if name in get_args(Word))}"
    if not names:
        raise InvalidRun(f"state is empty; {choices}")
    for name in names:
        if name not in (*get_args(State), *GROUPS):
            raise InvalidRun(f"{shown(name)} is not a state; {choices}")
        if name not in allowed:
            raise InvalidRun(f"cannot {transition.name} a {name} run; {choices}")
    return [name for name in (*get_args(State), *GROUPS) if name in names]


def databases_with_runs(scope_key: str) -> list[str]:
    """Return the tenant's database and those that moves link to it, with those that it has left first.

    In that order, an action on each database also reaches a run that is forwarded meanwhile. A database that
    does not answer is listed, but its links are not followed.
    """
    mapped = databases.for_tenant(scope_key)
    records = placement.Records([scope_key])
    try:
        aliases = records.linked(scope_key, mapped)
    except Error as error:
        if not databases.can_skip(error):
            raise
        return [mapped]
    if len(aliases) > 1:
        aliases.sort(key=lambda alias: not ((record := records.ask(alias, scope_key)) and record.moved_to))
    return aliases
