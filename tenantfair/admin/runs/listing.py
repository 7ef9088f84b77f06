"""Queries that each read one partial index of the run table, in its order."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from django.db.models import BooleanField, ExpressionWrapper, F, Lookup, Q, QuerySet, TextField, Value
from django.db.models.expressions import OrderBy
from django.db.models.fields.json import KeyTextTransform
from django.db.models.functions import Cast, Now, Right
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base import counts
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import DatabaseChangeList, current_alias
from tenantfair.admin.runs.actions import tools
from tenantfair.admin.runs.filters import (
    DUE,
    ERROR_CLASS,
    LAST_ERROR,
    OLDER,
    PARAMETERS,
    SCOPE,
    SEARCH,
    STATE,
    UNSUCCESSFUL,
    UNTIL,
    RunFilters,
)
from tenantfair.db.plans import index_scans_only, without_sorts
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT, HAS_FAILED, TASK_PREFIX, TASK_PREFIX_LENGTH
from tenantfair.monitoring import Count
from tenantfair.monitoring.figures import LIVE_ROWS

NEWEST_FIRST: Final = ("-id",)
_BY_ID: Final = ("scope_key", "id")


@dataclass(frozen=True, kw_only=True, slots=True)
class Slice:
    """Rows that a partial index holds and an order that it has, for the domain and for a single scope."""

    rows: Q
    order: tuple[str, ...]
    scope_rows: Q
    scope_order: tuple[str, ...]

    def of(self, queryset: QuerySet[Run], scope_key: str | None) -> QuerySet[Run]:
        """Return the slice's rows of one scope, or of all, in index order."""
        if scope_key is None:
            return queryset.filter(self.rows).order_by(*self.order)
        ranged = self.scope_order[0].endswith("scope_key")
        scope = Q(scope_key__range=(scope_key, scope_key)) if ranged else Q(scope_key=scope_key)
        return queryset.filter(self.scope_rows, scope).order_by(*self.scope_order)


# Each condition spells out that of the index meant for it: tenantfair_run_due names the status and serves the
# domain, tenantfair_run_queued and tenantfair_run_ready do not and serve one scope.
_WAKES: Final = Q(wake_at__isnull=False)
_UNADMITTED: Final = Q(tenant_admitted_at__isnull=True)
_ADMITTED: Final = Q(tenant_admitted_at__isnull=False)
_DUE: Final = Q(wake_at__lte=Now())
_LATER: Final = Q(wake_at__gt=Now())
_CLAIM: Final = Q(claim_token__isnull=False)
_WAIT: Final = Q(status="waiting")
_POISON: Final = Q(poisoned_at__isnull=False)
_END: Final = Q(finished_at__isnull=False)

QUEUED: Final = Slice(
    rows=_WAKES & Q(status="running") & _DUE & _UNADMITTED,
    order=("wake_at", "id"),
    scope_rows=_WAKES & _DUE & _UNADMITTED,
    scope_order=("wake_at", "id"),
)
SCHEDULED: Final = Slice(
    rows=_WAKES & Q(status="running") & _LATER,
    order=("wake_at", "id"),
    scope_rows=_WAKES & _LATER & _UNADMITTED,
    scope_order=("wake_at", "id"),
)
READY: Final = Slice(
    rows=_WAKES & _DUE & _ADMITTED,
    order=("scope_key", "wake_at", "id"),
    scope_rows=_WAKES & _DUE & _ADMITTED,
    scope_order=("wake_at", "id"),
)
CLAIMED: Final = Slice(
    rows=_CLAIM,
    order=("scope_key", "claimed_at", "id"),
    scope_rows=_CLAIM,
    scope_order=("claimed_at", "id"),
)
# Ordered by id alone, a scope's runs could be planned as a walk over the whole primary key. So these name the
# scope or the status as a range of one value and order by it too, which only their own index can serve.
WAITING: Final = Slice(rows=_WAIT, order=_BY_ID, scope_rows=_WAIT, scope_order=_BY_ID)
POISONED: Final = Slice(rows=_POISON, order=_BY_ID, scope_rows=_POISON, scope_order=_BY_ID)
FINISHED: Final = Slice(
    rows=_END, order=("-finished_at", "-id"), scope_rows=_END, scope_order=("-scope_key", "-id")
)
FAILED, CANCELLED = (
    Slice(
        rows=Q(status=status),
        order=NEWEST_FIRST,
        scope_rows=Q(status__in=("failed", "cancelled"), status__range=(status, status)),
        scope_order=("-status", "-id"),
    )
    for status in ("failed", "cancelled")
)


class _OneOf(Lookup):
    """Equality, written so that the planner keeps the column in the ORDER BY and thus needs its index."""

    prepare_rhs = False

    def as_sql(self, compiler: Any, connection: Any) -> tuple[str, Any]:
        column, params = self.process_lhs(compiler, connection)
        return f"{column} = ANY(ARRAY[%s::text])", (*params, self.rhs)


def failed_runs(queryset: QuerySet[Run], filters: RunFilters) -> QuerySet[Run]:
    """Return the failed and poisoned runs in the filters' time, of their tenant or else their task."""
    rows = queryset.alias(failed_at=FAILED_AT).filter(HAS_FAILED)
    if filters.since:
        rows = rows.filter(Q(failed_at__gte=filters.since))
    if filters.until:
        rows = rows.filter(Q(failed_at__lt=filters.until))
    order = (FAILED_AT.desc(), "-id")
    if filters.scope_key is not None:
        return rows.filter(_OneOf(F("scope_key"), filters.scope_key)).order_by("-scope_key", *order)
    if filters.task:
        prefix = _OneOf(TASK_PREFIX, filters.task[:TASK_PREFIX_LENGTH])
        return rows.filter(prefix).order_by(TASK_PREFIX.desc(), *order)
    return rows.order_by(*order)


def count_failures(access: Access, scope_key: str | None = None) -> Count:
    """Count the visible failed and poisoned runs, of one tenant or of all, up to a limit."""
    failed = failed_runs(access.runs, RunFilters(scope_key=scope_key))
    with index_scans_only(access.using):
        found = failed.values("pk")[:LIVE_ROWS].count()
    return Count(found, "exact" if found < LIVE_ROWS else "at_least")


# How many index entries are looked at where an index holds more than the wanted rows.
WINDOW: Final = 5_000

_SLICES: Final = {
    "queued": QUEUED,
    "ready": READY,
    "claimed": CLAIMED,
    "scheduled": SCHEDULED,
    "waiting": WAITING,
    "poisoned": POISONED,
    "completed": FINISHED,
    "failed": FAILED,
    "cancelled": CANCELLED,
}

_NEXT_FIRST: Final = gettext_lazy("In the order they become due.")
_BY_TENANT: Final = gettext_lazy("By tenant, the oldest first.")
_ORDER_NOTES: Final = {
    "queued": _NEXT_FIRST,
    "scheduled": _NEXT_FIRST,
    "ready": _BY_TENANT,
    "waiting": _BY_TENANT,
    "poisoned": _BY_TENANT,
}


@dataclass(frozen=True, kw_only=True, slots=True)
class Selection:
    """The runs of a list, their order, and what the reader should know about both."""

    rows: QuerySet[Run]
    order: tuple[str | OrderBy, ...] = NEWEST_FIRST
    note: Any = ""
    # Whether runs that match may be missing because they were not looked at.
    is_partial: bool = False
    # The filter that continues a full list: "id" or "time", whichever it is ordered by.
    continues_by: str = ""

    @property
    def warning(self) -> str:
        """The warning for a list that looked at only some runs; empty for a complete one."""
        text = _(
            "This list may be incomplete: there are too many runs to look at them all. Choose a state or a"
            " tenant to look further. A search for a whole run id finds any run."
        )
        return text if self.is_partial else ""


def select(queryset: QuerySet[Run], filters: RunFilters) -> Selection:
    """Return the runs of `queryset` that match the filters."""
    conditions = filters.conditions()
    if not conditions or filters.seeks_one:
        return Selection(rows=queryset.filter(*conditions.values()), continues_by="id")
    state = filters.state
    if state == "claimed" or filters.worker:
        running = _source(queryset, "claimed", filters)
        order = F("last_attempted_at").asc()
        return _sift(queryset, [running], filters, order, _("The longest running first."))
    if state == DUE:
        due = [_source(queryset, name, filters) for name in filters.states]
        return _sift(queryset, due, filters, F("wake_at").asc(), _("The longest waiting first."))
    if state == UNSUCCESSFUL or (state in {"failed", "poisoned"} and _needs_failure_index(filters)):
        failed = [failed_runs(queryset, filters)]
        note = _("The latest failure first.")
        # A partial index has no statistics for its expression. So PostgreSQL expects few runs in any period,
        # and would sort all failures of that period to find the latest of one tenant or task.
        with without_sorts(queryset.db):
            return _sift(queryset, failed, filters, FAILED_AT.desc(), note, continues_by="time")
    if not state:
        return _of_any_state(queryset, filters)
    rows = _source(queryset, state, filters)
    if state != "completed" and conditions.keys() <= {STATE, SCOPE}:
        columns = tuple(str(column) for column in rows.query.order_by)
        by_id = "id" if columns[-1] == "-id" else ""
        return Selection(rows=rows, order=columns, note=_ORDER_NOTES.get(state, ""), continues_by=by_id)
    if state in {"queued", "scheduled", "ready"}:
        return _sift(queryset, [rows], filters, F("wake_at").asc(), _NEXT_FIRST)
    return _sift(queryset, [rows], filters, F("id").desc())


def _source(queryset: QuerySet[Run], state: str, filters: RunFilters) -> QuerySet[Run]:
    """Return the slice that holds the runs of a state, within the filters' time if its index is by time."""
    rows = _SLICES[state].of(queryset, filters.scope_key)
    if state != "completed" or filters.scope_key is not None:
        return rows
    ends = {"finished_at__gte": filters.since, "finished_at__lt": filters.until}
    return rows.filter(**{lookup: end for lookup, end in ends.items() if end})


def _needs_failure_index(filters: RunFilters) -> bool:
    return bool(filters.task or filters.since or filters.until)


def _of_any_state(queryset: QuerySet[Run], filters: RunFilters) -> Selection:
    """Select among the newest runs of each state."""
    # The slice of completed runs holds the cancelled ones too.
    states = (state for state in _SLICES if state not in {"failed", "poisoned", "cancelled"})
    found = (_source(queryset, state, filters) for state in states)
    newest = [rows if rows.query.order_by[-1] == "-id" else rows.reverse() for rows in found]
    sources = [*newest, failed_runs(queryset, filters)]
    names, window = filters.conditions().keys(), WINDOW
    if names == {SEARCH}:
        # The end of an id usually comes from a list: of the newest runs, or the first pages of one state.
        sources = [queryset.order_by("-id"), *(rows[: WINDOW // 10] for rows in sources)]
    elif names == {SCOPE}:
        # Every entry matches, so no source is read further than the pages reach.
        window = counts.DEPTH + 1
    return _sift(queryset, sources, filters, F("id").desc(), window=window)


def _sift(
    queryset: QuerySet[Run],
    sources: list[QuerySet[Run]],
    filters: RunFilters,
    order: OrderBy,
    note: Any = "",
    continues_by: str = "",
    window: int | None = None,
) -> Selection:
    """Select the runs that match among the first entries of each source, as many as the pages reach."""
    window = window or WINDOW
    # A condition in WHERE would read on until enough rows match, so it is selected as a column.
    matches = ExpressionWrapper(Q(*filters.conditions().values()), BooleanField())
    first, *others = (
        rows.values_list("pk", Value(number), matches, order.expression)[: window + 1]
        for number, rows in enumerate(sources)
    )
    seen = [0] * len(sources)
    found: dict[int, Any] = {}
    has_misses = False
    for pk, number, is_match, key in first.union(*others, all=True) if others else first:
        seen[number] += 1
        has_misses |= not is_match
        if is_match and seen[number] <= window:
            found[pk] = (key is None, key, pk)
    kept = sorted(found, key=found.__getitem__, reverse=order.descending)[: counts.DEPTH + 1]
    return Selection(
        rows=queryset.filter(pk__in=kept),
        order=(order, "-id" if order.descending else "id"),
        note=note,
        # A full list that dropped no run says by itself where its pages end.
        is_partial=max(seen) > window and (has_misses or len(kept) <= counts.DEPTH),
        continues_by=continues_by,
    )


def search(queryset: QuerySet[Run], term: str) -> QuerySet[Run]:
    """Return the run with this id, or those among the list's first runs whose id ends in these digits."""
    filters = RunFilters(search=term.strip())
    if not filters.seeks_one:
        queryset = queryset.filter(pk__in=list(queryset.values_list("pk", flat=True)[:WINDOW]))
    return queryset.filter(*filters.conditions().values())


# The message is looked for in this many characters at the end of the traceback.
_TRACEBACK_END: Final = 2_000


def with_last_error(queryset: QuerySet[Run], *, with_message: bool) -> QuerySet[Run]:
    """Annotate `error_class` and `traceback_end`, so that a list loads no whole traceback."""
    traceback = Cast(KeyTextTransform("traceback", LAST_ERROR), TextField())
    end = Right(traceback, _TRACEBACK_END) if with_message else Value("")
    return queryset.annotate(error_class=ERROR_CLASS, traceback_end=end)


class RunChangeList(DatabaseChangeList):
    """A page of runs, with a word about what the list leaves out."""

    model_admin: Any

    def __init__(self, request: HttpRequest, *args: Any, **kwargs: Any) -> None:
        self.filters = RunFilters.parse(request.GET)
        with index_scans_only(current_alias()):
            super().__init__(request, *args, **kwargs)
            len(self.result_list)  # Fetches the rows now, and not in the template.

    def get_filters(self, request: HttpRequest) -> Any:
        # A host's `list_filter` may lack our filters, and `state` must never reach the column of that name.
        specs, has_specs, lookups, *rest = super().get_filters(request)
        others = {name: value for name, value in lookups.items() if name not in PARAMETERS}
        return specs, has_specs, others, *rest

    def get_queryset(self, request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        # Django calls this again for an action.
        if not hasattr(self, "selection"):
            self.selection = select(self.root_queryset, self.filters)
            with_message = self.model_admin.has_payload_permission(request)
            self.root_queryset = with_last_error(self.selection.rows, with_message=with_message)
        return super().get_queryset(request, *args, **kwargs)

    def get_ordering(self, request: HttpRequest, queryset: Any) -> list[Any]:
        if self.filters.conditions():
            return list(self.selection.order)
        return list(super().get_ordering(request, queryset))

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        may_match = self.result_count or self.selection.is_partial
        self.tools = tools(self.model_admin, request, self.filters) if may_match else []
        self.depth = counts.DEPTH if self.paginator.is_capped else None
        self.older = ""
        if self.depth and self.paginator.num_pages == self.page_num:
            # Rows that were counted may be gone by now.
            for oldest in list(self.result_list)[-1:]:
                self.older = self._older_than(oldest)

    def _older_than(self, run: Any) -> str:
        if self.selection.continues_by == "id":
            return self.get_query_string({OLDER: run.pk})
        if self.selection.continues_by == "time":
            # Runs that failed at the same instant are shown again rather than skipped.
            until = (run.finished_at or run.poisoned_at) + timedelta(microseconds=1)
            return self.get_query_string({UNTIL: until.isoformat()})
        return ""
