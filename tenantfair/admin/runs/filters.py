"""The filters of a list of runs: their URL parameters, their conditions, and their side bar."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, ClassVar, Final, Self
from uuid import UUID

from django.conf import settings
from django.contrib import admin
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import PAGE_VAR
from django.core.exceptions import PermissionDenied
from django.db.models import Case, F, Q, QuerySet, When
from django.db.models.functions import Coalesce
from django.db.models.lookups import EndsWith, Exact, GreaterThanOrEqual, LessThan
from django.http import HttpRequest, QueryDict
from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import frameworks
from tenantfair.admin.base import names
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import TENANTLESS_ID, to_object_id, to_scope_key
from tenantfair.admin.base.markup import STATE_LABELS, TENANTLESS_LABEL, exact_time, lazy_label
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.core.display import printable
from tenantfair.models import Partition, Run
from tenantfair.runs.reading.searching import ERROR_CLASS, has_words, is_short, is_task, paths_named
from tenantfair.runs.states import IS_CLAIMED, IS_TIMED_WAIT, SLICES, is_in, is_named, states_named

STATE: Final = "state"
SCOPE: Final = "scope"
TASK: Final = "task"
QUEUE: Final = "queue"
ERROR: Final = "error"
WORKER: Final = "worker"
BATCH: Final = "batch"
SERIAL_KEY: Final = "key"
PERIOD: Final = "period"
SINCE: Final = "since"
UNTIL: Final = "until"
SEARCH: Final = "q"
PARAMETERS: Final = frozenset(
    {STATE, SCOPE, TASK, QUEUE, ERROR, WORKER, BATCH, SERIAL_KEY, PERIOD, SINCE, UNTIL}
)
# The text field of the tenant filter, where it takes a name too. The list redirects it to another parameter.
TENANT: Final = "tenant"
# The parameter of the link "Older runs".
OLDER: Final = "id__lt"

DUE: Final = "due"
UNSUCCESSFUL: Final = "failed_or_poisoned"
RETRYING: Final = "retrying"
# The label of each value of `state`.
STATE_CHOICES: Final = {
    **{"claimed" if word == "running" else word: label for word, label in STATE_LABELS.items()},
    UNSUCCESSFUL: gettext_lazy("failed or poisoned"),
    "queued": gettext_lazy("due, without a slot"),
    "ready": gettext_lazy("due, with a slot"),
}
PERIODS: Final = {"hour": timedelta(hours=1), "day": timedelta(days=1)}
PERIOD_LABELS: Final = {"hour": gettext_lazy("last hour"), "day": gettext_lazy("last 24 hours")}
MOST_SUGGESTIONS: Final = 6

# The time filters compare this: when the run ended, else when its running attempt began, else its enqueue.
RUN_TIME: Final = Coalesce(
    "finished_at",
    "poisoned_at",
    Case(When(IS_CLAIMED, then=F("last_attempted_at"))),
    "enqueued_at",
)


@dataclass(frozen=True, kw_only=True, slots=True)
class RunFilters:
    """The filters of a URL. None and "" do not filter, but an empty `scope_key` is the tenantless scope."""

    state: str = ""
    scope_key: str | None = None
    task: str = ""
    queue: str = ""
    error: str = ""
    worker: str = ""
    batch_id: UUID | None = None
    serial_key: str = ""
    since: datetime | None = None
    until: datetime | None = None
    search: str = ""
    # These three are set by `searching()`.
    run_id: UUID | None = None
    in_payload: bool = False
    tenants_found: tuple[str, ...] = ()
    # The stored paths of `task`, which include its former ones. `among()` sets them.
    paths_found: tuple[str, ...] = ()

    @classmethod
    def parse(cls, query: QueryDict, *, now: datetime | None = None) -> Self:
        """Read the filters; a period ends at `now`. Raises `IncorrectLookupParameters` for a bad value."""
        state = query.get(STATE)
        state = "claimed" if state == "running" else state
        period = _text(query, PERIOD)
        if (state is not None and state not in STATE_CHOICES) or (period and period not in PERIODS):
            raise IncorrectLookupParameters
        starts = [_moment(query, SINCE), (now or timezone.now()) - PERIODS[period] if period else None]
        return cls(
            state=state or "",
            scope_key=parse_scope(query.get(SCOPE, "")),
            task=_text(query, TASK),
            queue=_text(query, QUEUE),
            error=_text(query, ERROR),
            worker=_text(query, WORKER),
            batch_id=_batch_id(_text(query, BATCH)),
            serial_key=_text(query, SERIAL_KEY) and query.get(SERIAL_KEY, ""),
            since=max(filter(None, starts), default=None),
            until=_moment(query, UNTIL),
            search=_text(query, SEARCH),
        )

    @property
    def states(self) -> tuple[str, ...]:
        return states_named(self.state) if self.state else tuple(SLICES)

    def searching(self, runs: QuerySet[Run], *, in_payload: bool) -> Self:
        """Return the filters for one user. A whole id of one of `runs` is looked up, and not searched for."""
        if self.serial_key and not in_payload:
            raise PermissionDenied  # a key is made from the arguments
        with suppress(ValueError):
            if runs.filter(run_id=(run_id := UUID(self.search))).exists():
                return replace(self, run_id=run_id)
        found = tuple(names.search(typed_tenant(self.search)))
        return replace(self, in_payload=in_payload and bool(self.search), tenants_found=found)

    def among(self, stored: Iterable[str]) -> Self:
        """Return filters whose task also selects its former paths, if `stored` has any."""
        return replace(self, paths_found=tuple(sorted(paths_named(self.task, stored)))) if self.task else self

    def conditions(self) -> dict[str, Q]:
        """Return the condition of each filter that is set, by its parameter."""
        conditions = {
            STATE: self.state and _is_shown_as(self.state),
            SCOPE: self.scope_key is not None and Q(scope_key=self.scope_key),
            TASK: self.task and is_task(self.task) | Q(task_path__in=self.paths_found),
            QUEUE: self.queue and Q(queue_name=self.queue),
            ERROR: self.error and _is_error(self.error),
            WORKER: self.worker and Q(claimed_by=self.worker),
            BATCH: self.batch_id and Q(batch_id=self.batch_id),
            SERIAL_KEY: self.serial_key and Q(serial_key=self.serial_key),
            SINCE: self.since and Q(GreaterThanOrEqual(RUN_TIME, self.since)),
            UNTIL: self.until and Q(LessThan(RUN_TIME, self.until)),
            SEARCH: self.search and self._is_found(),
        }
        return {name: condition for name, condition in conditions.items() if isinstance(condition, Q)}

    def _is_found(self) -> Q:
        if self.run_id:
            return Q(run_id=self.run_id)
        words = has_words(self.search, in_payload=self.in_payload)
        return words | Q(scope_key__in=self.tenants_found) if self.tenants_found else words

    def in_words(self) -> list[tuple[str, Any]]:
        """Return the name and the value of each filter that is set."""
        words = [
            (_("state"), self.state and STATE_CHOICES[self.state]),
            (_("task"), printable(self.task)),
            (_("queue"), printable(self.queue)),
            (_("last error"), printable(self.error)),
            (_("worker"), printable(self.worker)),
            (_("batch"), self.batch_id),
            (_("serial key"), printable(self.serial_key)),
            (_("since"), self.since and exact_time(self.since)),
            (_("until"), self.until and exact_time(self.until)),
            (_("search"), printable(self.search)),
        ]
        tenant = []
        if self.scope_key is not None and (self.scope_key or has_tenants()):
            tenant = [(_("tenant"), lazy_label(self.scope_key))]
        return [*tenant, *((name, str(value)) for name, value in words if value)]


def _is_shown_as(state: str) -> Q:
    """Return the condition of a state. A wait with a timeout is scheduled, but its badge says "waiting"."""
    if state == "waiting":
        return is_named(state) | (is_in(["scheduled"]) & IS_TIMED_WAIT)
    return is_named(state)


def _is_error(name: str) -> Q:
    whole = Q(Exact(ERROR_CLASS, name))
    return whole | Q(EndsWith(ERROR_CLASS, f".{name}")) if is_short(name) else whole


def _text(query: QueryDict, name: str) -> str:
    given = query.get(name, "").strip()
    if "\x00" in given:
        raise IncorrectLookupParameters
    return given


def parse_scope(given: str) -> str | None:
    """Return the scope key that the tenant filter names, if any. Raises `IncorrectLookupParameters`."""
    if not given:
        return None
    scope_key = to_scope_key(given if given == TENANTLESS_ID else typed_tenant(given))
    if scope_key is None:
        raise IncorrectLookupParameters
    return scope_key


def with_typed_tenant(query: QueryDict, tenants: QuerySet[Partition]) -> str:
    """Return `query` with the id of the tenant that `TENANT` names. Several matches become a search."""
    resolved, typed = query.copy(), typed_tenant(query.get(TENANT, ""))
    del resolved[TENANT]
    is_id = to_scope_key(typed) and (tenants.filter(pk=typed).exists() or names.name_of(typed))
    found = [] if is_id else names.search(typed)
    if len(found) > 1:
        resolved[SEARCH] = typed
    elif typed:
        resolved[SCOPE] = to_object_id(found[0]) if found else typed
    return resolved.urlencode()


def _batch_id(given: str) -> UUID | None:
    try:
        return UUID(given) if given else None
    except ValueError:
        raise IncorrectLookupParameters from None


def _moment(query: QueryDict, name: str) -> datetime | None:
    """Read an ISO 8601 date or time; without an offset it is in the reader's time zone."""
    if not (text := _text(query, name)):
        return None
    try:
        when = datetime.fromisoformat(text)
        when = when if timezone.is_aware(when) else timezone.make_aware(when)
        # The conversions overflow at the ends of the calendar.
        local = timezone.make_naive(when.astimezone(UTC))
    except (ValueError, OverflowError):
        raise IncorrectLookupParameters from None
    return when if settings.USE_TZ else local


class _Filter(admin.ListFilter, ABC):
    """A side bar filter, whose links each set one parameter. It only builds URLs; `listing` selects runs."""

    # Themes expect every filter to have a field path or a parameter name.
    parameter_name: ClassVar[str]
    # Other parameters that a link removes.
    replaces: ClassVar[tuple[str, ...]] = ()

    def __init__(self, request: HttpRequest, params: dict[str, Any], model: Any, model_admin: Any) -> None:
        super().__init__(request, params, model, model_admin)
        self.query = request.GET
        for name in self.expected_parameters():
            params.pop(str(name), None)

    def has_output(self) -> bool:
        return True

    def expected_parameters(self) -> list[str | None]:
        return [self.parameter_name, *self.replaces]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Run]) -> QuerySet[Run]:
        return queryset

    @abstractmethod
    def labels(self, changelist: Any) -> dict[str, Any]:
        """Return the label of each value that is offered."""

    def choices(self, changelist: Any) -> Iterator[Any]:
        own = [self.parameter_name, *self.replaces]
        # The fields that a form must send to keep the other filters.
        self.others = [pair for pair in changelist.params.items() if pair[0] not in {*own, PAGE_VAR, OLDER}]
        cleared = dict.fromkeys([*own, OLDER])
        yield {
            "selected": not any(self.query.get(name) for name in own),
            "query_string": changelist.get_query_string(cleared),
            "display": gettext_lazy("All"),
        }
        for value, label in self.labels(changelist).items():
            yield {
                "selected": self.query.get(self.parameter_name) == value,
                "query_string": changelist.get_query_string({**cleared, self.parameter_name: value}),
                "display": label,
            }


class StateFilter(_Filter):
    """One state, or a group of states."""

    title = gettext_lazy("state")
    parameter_name = STATE

    def __init__(self, request: HttpRequest, *args: Any) -> None:
        super().__init__(request, *args)
        # django-jazzmin shows this filter as a field of its search form, and must not add a hidden one too.
        self.used_parameters = {key: value for key, value in self.query.items() if key == self.parameter_name}

    def labels(self, changelist: Any) -> dict[str, Any]:
        # "Due" covers both parts, so they are offered only to an address that names one.
        hidden = set(states_named(DUE)) - {self.query.get(STATE)}
        return {value: label for value, label in STATE_CHOICES.items() if value not in hidden}


class TimeFilter(_Filter):
    title = gettext_lazy("time")
    parameter_name = PERIOD
    replaces = (SINCE, UNTIL)
    template = "tenantfair/admin/time_filter.html"

    def labels(self, changelist: Any) -> dict[str, Any]:
        return dict(PERIOD_LABELS)

    def ends(self) -> Iterator[tuple[str, Any, str]]:
        """Yield the name, label and local time of each end of the range."""
        for name, label in ((SINCE, gettext_lazy("From")), (UNTIL, gettext_lazy("To"))):
            when = _moment(self.query, name)
            local = timezone.make_naive(when) if when and timezone.is_aware(when) else when
            yield name, label, local.isoformat(timespec="seconds") if local else ""


class _TextFilter(_Filter):
    """A filter with a text input. It suggests the values of the runs on the page, which needs no query."""

    template = "tenantfair/admin/text_filter.html"
    attribute: ClassVar[str]
    placeholder: ClassVar[Any]

    @property
    def typed(self) -> str:
        return self.query.get(self.parameter_name, "")

    def values(self, changelist: Any) -> list[str]:
        """Return the first few values among the runs on the page."""
        distinct = dict.fromkeys(getattr(run, self.attribute) for run in changelist.result_list)
        return sorted([value for value in distinct if value][:MOST_SUGGESTIONS])

    def labels(self, changelist: Any) -> dict[str, Any]:
        return {value: printable(value) for value in self.values(changelist)}


class ScopeFilter(_TextFilter):
    title = gettext_lazy("tenant")
    parameter_name = SCOPE
    attribute = "scope_key"

    @property
    def input_name(self) -> str:
        return TENANT if names.is_searchable() else SCOPE

    @property
    def placeholder(self) -> str:
        return _("Tenant id or name") if names.is_searchable() else _("The whole tenant id")

    @property
    def typed(self) -> str:
        return "" if super().typed == TENANTLESS_ID else super().typed

    def labels(self, changelist: Any) -> dict[str, Any]:
        keys = self.values(changelist)
        return {**{to_object_id(key): lazy_label(key) for key in keys}, TENANTLESS_ID: TENANTLESS_LABEL}


class TaskFilter(_TextFilter):
    title = gettext_lazy("task")
    parameter_name = TASK
    attribute = "task_path"
    placeholder = gettext_lazy("Its name or path")

    def labels(self, changelist: Any) -> dict[str, Any]:
        return {path: printable(frameworks.task_name(path)) for path in self.values(changelist)}


class ErrorFilter(_TextFilter):
    title = gettext_lazy("last error")
    parameter_name = ERROR
    attribute = "error_class"
    placeholder = gettext_lazy("Its name or path")


class QueueFilter(_TextFilter):
    title = gettext_lazy("queue")
    parameter_name = QUEUE
    attribute = "queue_name"
    placeholder = gettext_lazy("The name of the queue")


class WorkerFilter(_TextFilter):
    """The runs that one worker runs now."""

    title = gettext_lazy("worker (running runs only)")
    parameter_name = WORKER
    attribute = "claimed_by"
    placeholder = gettext_lazy("The name of the worker")


class SerialKeyFilter(_TextFilter):
    """One serial key. It shows once a run's page has led to it."""

    title = gettext_lazy("serial key")
    parameter_name = SERIAL_KEY
    attribute = "serial_key"
    placeholder = title

    def has_output(self) -> bool:
        return bool(self.typed)


FILTERS: Final = (
    StateFilter,
    TimeFilter,
    TaskFilter,
    ScopeFilter,
    ErrorFilter,
    QueueFilter,
    WorkerFilter,
    SerialKeyFilter,
)
