"""The states of a run: how its columns determine them, which indexes hold them, and how they change.

The state is not stored. `status` is a column with fewer values, and `state` is the task's saved state.

Code sees a `State`. People see a `Word`, which hides whether a due run has a slot and shows whether its last
attempts went wrong. A filter takes both.
"""

from __future__ import annotations

import operator
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import reduce
from typing import Any, Final, Literal, cast

from django.db.models import Case, CharField, DateTimeField, F, Func, Q, QuerySet, Value, When
from django.db.models.functions import Now
from django.db.models.lookups import In

from tenantfair import databases
from tenantfair.db import Database, plans
from tenantfair.models import Run
from tenantfair.models.runs import PAST_FAILURES

State = Literal[
    "queued", "ready", "claimed", "scheduled", "waiting", "poisoned", "completed", "failed", "cancelled"
]
UNFINISHED: Final[tuple[State, ...]] = ("queued", "ready", "claimed", "scheduled", "waiting", "poisoned")

Word = Literal[
    "running", "due", "scheduled", "retrying", "waiting", "poisoned", "failed", "completed", "cancelled"
]
# The filters that are not states, with the states of their runs.
GROUPS: Final[Mapping[str, tuple[State, ...]]] = {
    "running": ("claimed",),
    "due": ("queued", "ready"),
    "retrying": ("queued", "scheduled"),
    "failed_or_poisoned": ("failed", "poisoned"),
}

# The conditions of the run table's partial indexes. A query uses an index only if it repeats the condition.
IS_UNADMITTED: Final = Q(wake_at__isnull=False, tenant_admitted_at__isnull=True)
IS_ADMITTED: Final = Q(wake_at__isnull=False, tenant_admitted_at__isnull=False)
IS_CLAIMED: Final = Q(claim_token__isnull=False)
IS_WAITING: Final = Q(status="waiting")
IS_POISONED: Final = Q(poisoned_at__isnull=False)
IS_FINISHED: Final = Q(finished_at__isnull=False)
# Every run meets one of these, and each is the condition of an index that begins with the tenant.
INDEXED_BY_TENANT: Final = (IS_FINISHED, IS_UNADMITTED, IS_ADMITTED, IS_CLAIMED, IS_WAITING, IS_POISONED)

IS_UNCLAIMED: Final = Q(claim_token__isnull=True)
# The last attempt raised, lost its process or could not be started, and another follows. Each frees the slot.
IS_RETRYING: Final = IS_UNADMITTED & (
    Q(failures__gt=PAST_FAILURES) | Q(claim_attempts__gt=0) | Q(claim_abandons__gt=0)
)
# A wait for a signal that has a timeout is stored like a scheduled run.
IS_TIMED_WAIT: Final = Q(wait_until=F("wake_at"))
IS_NOT_IMPORTABLE: Final = IS_UNADMITTED & Q(
    claim_abandons__gt=0, **{"errors__-1__exception_class_path": "builtins.ImportError"}
)


class DatabaseClock(Func):
    """`clock_timestamp()`, which decides what is due. Unlike `Now()`, it advances during a statement."""

    function = "CLOCK_TIMESTAMP"
    arity = 0
    output_field = DateTimeField()


def database_now(alias: str) -> datetime:
    """Return the database's clock in the form of a model's times, which are naive if USE_TZ is off."""
    now: datetime = Database(alias).value("local_now")
    return now


# The first condition that holds gives the state. `state_of()` does the same in Python.
STATE_EXPRESSION: Final = Case(
    When(~Q(status="running"), then=F("status")),
    When(IS_POISONED, then=Value("poisoned")),
    When(IS_CLAIMED, then=Value("claimed")),
    When(wake_at__gt=DatabaseClock(), then=Value("scheduled")),
    When(tenant_admitted_at__isnull=False, then=Value("ready")),
    default=Value("queued"),
    output_field=CharField(),
)
WORD_EXPRESSION: Final = Case(
    When(~Q(status="running"), then=F("status")),
    When(IS_POISONED, then=Value("poisoned")),
    When(IS_CLAIMED, then=Value("running")),
    When(IS_RETRYING, then=Value("retrying")),
    When(wake_at__gt=DatabaseClock(), then=Value("scheduled")),
    default=Value("due"),
    output_field=CharField(),
)


Awaited = Literal["retry", "signal", "key", "time"]
# What keeps a run from being due. `Run.awaits_key` and `Run.awaits_signal` say the same of a loaded row.
AWAITED_EXPRESSION: Final = Case(
    When(IS_WAITING & Q(serial_key__isnull=False, key_held_since__isnull=True), then=Value("key")),
    When(IS_WAITING, then=Value("signal")),
    When(Q(wake_at__isnull=True) | Q(wake_at__lte=DatabaseClock()), then=None),
    When(wake_at=F("wait_until"), then=Value("signal")),
    When(IS_RETRYING, then=Value("retry")),
    default=Value("time"),
    output_field=CharField(),
)


def states_named(name: str) -> tuple[State, ...]:
    """Return the states of the runs that a filter selects. `name` is a state or a key of `GROUPS`."""
    return GROUPS.get(name, (cast(State, name),))


def is_in(states: Collection[State]) -> Q:
    """Return the condition that a run is in one of `states`, for rows that an index has found."""
    return Q(In(STATE_EXPRESSION, list(states)))


def is_named(name: str) -> Q:
    """Return the condition of the filter `name`, for rows that an index has found.

    `due` and `scheduled` leave out the runs that people see as retrying or waiting.
    """
    if name == "retrying":
        return IS_RETRYING
    spared = {"due": ~IS_RETRYING, "scheduled": ~IS_RETRYING & ~IS_TIMED_WAIT}
    return is_in(states_named(name)) & spared.get(name, Q())


def state_of(row: Run, *, now: datetime | None = None) -> State:
    """Return the state that a loaded row has at `now`.

    Without `now`, it reads the clock of the row's database if the state depends on the time.
    `STATE_EXPRESSION` gives the same state in a queryset.
    """
    if row.status != Run.Status.RUNNING:
        return cast(State, row.status)
    if row.poisoned_at is not None:
        return "poisoned"
    if row.claim_token is not None:
        return "claimed"
    if now is None:
        now = database_now(databases.get(row._state.db).alias)
    if row.wake_at is not None and row.wake_at > now:
        return "scheduled"
    return "queued" if row.tenant_admitted_at is None else "ready"


@dataclass(frozen=True, slots=True)
class Slice:
    """How to read the runs of one state from partial indexes.

    Together, the `indexes` hold every run of the state. `rows` and `order` list the runs of all tenants from
    a single index, in its order. `scope_rows` and `scope_order` do so for one tenant.
    """

    indexes: tuple[Q, ...]
    rows: Q
    order: tuple[str, ...]
    scope_rows: Q
    scope_order: tuple[str, ...]

    def of(self, queryset: QuerySet[Run], scope_key: str | None) -> QuerySet[Run]:
        """Return the slice's rows of one tenant, or of all tenants for None, in index order."""
        if scope_key is None:
            return queryset.filter(self.rows).order_by(*self.order)
        # For an order by id alone, PostgreSQL may walk the whole primary key. Such slices also order by the
        # tenant or the status, and filter it by a range of one value, which only their own index can serve.
        is_ranged = self.scope_order[0].endswith("scope_key")
        scope = Q(scope_key__range=(scope_key, scope_key)) if is_ranged else Q(scope_key=scope_key)
        return queryset.filter(self.scope_rows, scope).order_by(*self.scope_order)


def _whole_index(index: Q, order: tuple[str, ...], scope_order: tuple[str, ...]) -> Slice:
    return Slice((index,), index, order, index, scope_order)


def _unsuccessful(status: str) -> Slice:
    scope_rows = Q(status__in=("failed", "cancelled"), status__range=(status, status))
    return Slice((Q(status=status),), Q(status=status), ("-id",), scope_rows, ("-status", "-id"))


# The condition of tenantfair_run_due, which orders the due times of all tenants.
_WAKES: Final = Q(wake_at__isnull=False, status="running")
_DUE: Final = Q(wake_at__lte=Now())
_LATER: Final = Q(wake_at__gt=Now())
_BY_DUE_TIME: Final = ("wake_at", "id")
_BY_TENANT: Final = ("scope_key", "id")

SLICES: Final[Mapping[State, Slice]] = {
    "queued": Slice(
        indexes=(IS_UNADMITTED,),
        rows=_WAKES & _DUE & Q(tenant_admitted_at__isnull=True),
        order=_BY_DUE_TIME,
        scope_rows=IS_UNADMITTED & _DUE,
        scope_order=_BY_DUE_TIME,
    ),
    "ready": Slice(
        indexes=(IS_ADMITTED,),
        rows=IS_ADMITTED & _DUE,
        order=("scope_key", *_BY_DUE_TIME),
        scope_rows=IS_ADMITTED & _DUE,
        scope_order=_BY_DUE_TIME,
    ),
    "claimed": _whole_index(IS_CLAIMED, ("scope_key", "claimed_at", "id"), ("claimed_at", "id")),
    "scheduled": Slice(
        indexes=(IS_UNADMITTED, IS_ADMITTED),
        rows=_WAKES & _LATER,
        order=_BY_DUE_TIME,
        scope_rows=IS_UNADMITTED & _LATER,
        scope_order=_BY_DUE_TIME,
    ),
    "waiting": _whole_index(IS_WAITING, _BY_TENANT, _BY_TENANT),
    "poisoned": _whole_index(IS_POISONED, _BY_TENANT, _BY_TENANT),
    # Completed runs have no index of their own, so this slice has the failed and cancelled runs too.
    "completed": _whole_index(IS_FINISHED, ("-finished_at", "-id"), ("-scope_key", "-id")),
    "failed": _unsuccessful("failed"),
    "cancelled": _unsuccessful("cancelled"),
}


def indexes_of(states: Collection[State]) -> list[Q]:
    """Return the conditions of the partial indexes that hold the runs of `states`."""
    return list(dict.fromkeys(index for state in states for index in SLICES[state].indexes))


def in_states(states: Collection[State]) -> Q:
    """Return the condition that a run is in one of `states`, in a form that the partial indexes can serve."""
    return reduce(operator.or_, indexes_of(states)) & is_in(states)


def ids_in_states(runs: QuerySet[Run], states: Collection[State]) -> list[int]:
    """Return the sorted ids of those of `runs` that are in one of `states`.

    Each partial index gets its own branch of a UNION, because PostgreSQL may read the whole table for an OR
    of them or for an order by id. It is one statement, so it cannot miss a run that changes its state.
    """
    matching = runs.filter(is_in(states)).order_by().values_list("pk", flat=True)
    first, *others = (matching.filter(index) for index in indexes_of(states))
    with plans.index_scans_only(runs.db):
        return sorted(set(first.union(*others, all=True) if others else first))


def task_paths_in_states(runs: QuerySet[Run], states: Collection[State]) -> set[str]:
    """Return the task paths of those of `runs` that are in the indexes of `states`, in one statement."""
    matching = runs.order_by().values_list("task_path", flat=True).distinct()
    first, *others = (matching.filter(index) for index in indexes_of(states))
    with plans.index_scans_only(runs.db):
        return set(first.union(*others, all=True) if others else first)


@dataclass(frozen=True, slots=True)
class Transition:
    """An operator's change of state: it writes `columns` to a run that is in one of `states`."""

    name: str
    states: tuple[State, ...]
    columns: Mapping[str, Any]


NO_CLAIM: Final[Mapping[str, Any]] = {"claim_token": None, "claimed_at": None, "claimed_by": None}
# Every transition revokes the claim and frees the slot.
_FREED: Final[Mapping[str, Any]] = {
    **NO_CLAIM,
    "tenant_admitted_at": None,
    "claim_attempts": 0,
    "claim_abandons": 0,
    "poisoned_at": None,
    "poison_reason": None,
}
QUEUED: Final[Mapping[str, Any]] = {**_FREED, "status": Run.Status.RUNNING, "wake_at": Now()}

CANCEL: Final = Transition(
    "cancel", UNFINISHED, {**_FREED, "status": Run.Status.CANCELLED, "wake_at": None, "finished_at": Now()}
)
RETRY: Final = Transition(
    "retry",
    ("poisoned", "failed"),
    {**QUEUED, "failures": 0, "finished_at": None, "expires_at": None},
)
RUN_NOW: Final = Transition("run_now", ("scheduled",), {"wake_at": Now()})
