"""Selects the runs of a list from a bounded part of the indexes.

If one index holds exactly the wanted rows, the list is the start of that index. Otherwise the filters are
applied to the first entries of each index that can hold a match, and the list says when there were more.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import timedelta
from operator import attrgetter
from typing import Any, Final, cast

from django.db.models import BooleanField, ExpressionWrapper, F, Q, QuerySet, Value
from django.db.models.expressions import OrderBy
from django.db.models.functions import Right
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair.admin.base import counts, names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.counts import count_up_to, surveyed_due
from tenantfair.admin.base.databases import DatabaseChangeList, current_alias
from tenantfair.admin.runs.arguments import with_arguments
from tenantfair.admin.runs.filters import (
    BATCH,
    DUE,
    OLDER,
    PARAMETERS,
    RETRYING,
    SCOPE,
    SEARCH,
    STATE,
    UNSUCCESSFUL,
    UNTIL,
    RunFilters,
)
from tenantfair.admin.runs.matching import bulk_tools
from tenantfair.core.task_paths import task_paths
from tenantfair.db import Database
from tenantfair.db.plans import OneOf, index_scans_only, without_sorts
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT, HAS_FAILED, TASK_PREFIX, TASK_PREFIX_LENGTH
from tenantfair.monitoring import Count
from tenantfair.monitoring.figures import LIVE_ROWS
from tenantfair.runs.reading.searching import (
    ERROR_CLASS,
    HAS_LARGE_ARGUMENTS,
    TRACEBACK,
    is_short,
    paths_named,
)
from tenantfair.runs.states import SLICES, State
from tenantfair.runs.successors import serial_keys

# How many index entries are examined if an index holds more than the wanted rows.
WINDOW: Final = 5_000

_NEXT_FIRST: Final = gettext_lazy("In the order they become due.")
_BY_TENANT: Final = gettext_lazy("By tenant, the oldest first.")
_ORDER_NOTES: Final = {
    "queued": _NEXT_FIRST,
    "ready": _BY_TENANT,
    "poisoned": _BY_TENANT,
}

# A list searches this many characters at the end of a traceback for the error's message.
_TRACEBACK_END: Final = 2_000


def failed_runs(queryset: QuerySet[Run], filters: RunFilters) -> QuerySet[Run]:
    """Return the failed and poisoned runs in the filters' period, the latest first.

    Only filters that an index serves are applied: the period, and the tenant or else the task's prefix.
    """
    rows = queryset.alias(failed_at=FAILED_AT).filter(HAS_FAILED)
    if filters.since:
        rows = rows.filter(Q(failed_at__gte=filters.since))
    if filters.until:
        rows = rows.filter(Q(failed_at__lt=filters.until))
    order = (FAILED_AT.desc(), "-id")
    if filters.scope_key is not None:
        return rows.filter(OneOf(F("scope_key"), filters.scope_key)).order_by("-scope_key", *order)
    if filters.task:
        prefix = OneOf(TASK_PREFIX, filters.task[:TASK_PREFIX_LENGTH])
        return rows.filter(prefix).order_by(TASK_PREFIX.desc(), *order)
    return rows.order_by(*order)


def count_failures(access: Access, scope_key: str | None = None) -> Count:
    """Count the visible failed and poisoned runs, of one tenant or of all, up to a limit."""
    failed = failed_runs(access.runs, RunFilters(scope_key=scope_key))
    with index_scans_only(access.using):
        return count_up_to(failed, LIVE_ROWS)


@dataclass(frozen=True, kw_only=True, slots=True)
class Selection:
    """The runs of a list, their order, and a note that describes the order."""

    rows: QuerySet[Run]
    order: tuple[str | OrderBy, ...] = ("-id",)
    note: Any = ""
    # Whether runs that match may be missing because they were not examined.
    is_partial: bool = False
    # How many runs did not match a search that had to leave out their arguments.
    unsearched: int = 0
    # What the link "Older runs" filters by: "id" or "time", whichever the list is ordered by.
    continues_by: str = ""

    @property
    def warnings(self) -> list[str]:
        """What a list that examined only some runs says about that; empty for a complete one."""
        partial = _(
            "This list may be incomplete: there are too many runs to look at them all. Choose a state or a"
            " tenant to look further. A search for a whole run id finds any run."
        )
        large = ngettext(
            "The arguments of %d run are too large, and were not searched.",
            "The arguments of %d runs are too large, and were not searched.",
            self.unsearched,
        )
        warnings = ((self.is_partial, partial), (self.unsearched, large % self.unsearched))
        return [text for applies, text in warnings if applies]


def select(queryset: QuerySet[Run], filters: RunFilters) -> Selection:
    if filters.run_id:
        filters = filters.among(queryset.filter(run_id=filters.run_id).values_list("task_path", flat=True))
    conditions = filters.conditions()
    if not conditions or filters.run_id:
        return Selection(rows=queryset.filter(*conditions.values()), continues_by="id")
    state = filters.state
    if filters.batch_id and (selection := _of_batch(queryset, filters)):
        return selection
    if state == "claimed" or filters.worker:
        running = _source(queryset, "claimed", filters)
        order = F("last_attempted_at").asc()
        return _scan(queryset, [running], filters, order, _("The longest running first."))
    if state in {DUE, RETRYING}:
        due = [_source(queryset, name, filters) for name in filters.states]
        found = _scan(queryset, due, filters, F("wake_at").asc(), _NEXT_FIRST)
        if state == DUE and found.is_partial and (filters.task or filters.queue):
            due += _behind_flood(queryset, filters)
            found = _scan(queryset, due, filters, F("wake_at").asc(), _NEXT_FIRST)
        return found
    needs_failure_index = filters.task or filters.since or filters.until
    if state == UNSUCCESSFUL or (state in {"failed", "poisoned"} and needs_failure_index):
        failed = _failures(queryset, filters)
        note = _("The latest failure first.")
        return _scan(queryset, failed, filters, FAILED_AT.desc(), note, continues_by="time")
    if not state:
        return _of_any_state(queryset, filters)
    rows = _source(queryset, state, filters)
    if state == "waiting":
        timed = _source(queryset, "scheduled", filters)
        return _scan(queryset, [rows, timed], filters, F("scope_key").asc(), _BY_TENANT)
    if state not in {"completed", "scheduled"} and conditions.keys() <= {STATE, SCOPE}:
        columns = tuple(str(column) for column in rows.query.order_by)
        by_id = "id" if columns[-1] == "-id" else ""
        return Selection(rows=rows, order=columns, note=_ORDER_NOTES.get(state, ""), continues_by=by_id)
    if state in {"queued", "scheduled", "ready"}:
        return _scan(queryset, [rows], filters, F("wake_at").asc(), _NEXT_FIRST)
    return _scan(queryset, [rows], filters, F("id").desc())


def _behind_flood(queryset: QuerySet[Run], filters: RunFilters) -> list[QuerySet[Run]]:
    """Return the due runs from the first that workers have found of the task or queue, or else the newest."""
    due = _source(queryset, "queued", filters)
    groups = surveyed_due("task_path" if filters.task else "queue_name", queryset.db)
    names = paths_named(filters.task, groups) if filters.task else {filters.queue} & groups.keys()
    if first := min(
        (groups[name] for name in names), key=attrgetter("first_due_at", "first_id"), default=None
    ):
        at = first.first_due_at
        return [due.filter(wake_at=at, pk__gte=first.first_id), due.filter(wake_at__gt=at)]
    return [due.reverse()]


def _of_batch(queryset: QuerySet[Run], filters: RunFilters) -> Selection | None:
    """Select among a batch's newest runs. Return None if it is large and the state has a better index."""
    # As in `Slice.of()`, a range of one value keeps PostgreSQL from walking the primary key.
    order = ("-batch_id", "-id")
    rows = queryset.filter(batch_id__range=(filters.batch_id, filters.batch_id)).order_by(*order)
    if filters.conditions().keys() == {BATCH}:
        return Selection(rows=rows, order=order, continues_by="id")
    if filters.state in {"", "completed"} or count_up_to(rows, WINDOW + 1).is_exact:
        return _scan(queryset, [rows], filters, F("id").desc())
    return None


def _source(queryset: QuerySet[Run], state: str, filters: RunFilters) -> QuerySet[Run]:
    """Return the index slice of a state, limited to the filters' period if the index is ordered by time."""
    rows = SLICES[cast(State, state)].of(queryset, filters.scope_key)
    if state != "completed" or filters.scope_key is not None:
        return rows
    ends = {"finished_at__gte": filters.since, "finished_at__lt": filters.until}
    return rows.filter(**{lookup: end for lookup, end in ends.items() if end})


def _failures(queryset: QuerySet[Run], filters: RunFilters) -> list[QuerySet[Run]]:
    """Return the sources of failed runs. The index by task can find only a whole path."""
    paths = [""]
    if not is_short(filters.task) and filters.scope_key is None:
        failing = [path for (path,) in Database(queryset.db).rows("failed_task_paths", {"tasks": WINDOW})]
        paths = sorted({*task_paths(filters.task), *paths_named(filters.task, failing)})
    return [failed_runs(queryset, replace(filters, task=path)) for path in paths]


def _of_any_state(queryset: QuerySet[Run], filters: RunFilters) -> Selection:
    """Select among the newest runs of each state."""
    # The slice of completed runs holds the cancelled ones too.
    states = (state for state in SLICES if state not in {"failed", "poisoned", "cancelled"})
    slices = (_source(queryset, state, filters) for state in states)
    newest = [rows if rows.query.order_by[-1] == "-id" else rows.reverse() for rows in slices]
    sources = [*newest, *_failures(queryset, filters)]
    # With only a tenant every entry matches, so no source is read further than the pages reach.
    window = counts.DEPTH + 1 if filters.conditions().keys() == {SCOPE} else WINDOW
    return _scan(queryset, sources, filters, F("id").desc(), window=window)


def _scan(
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
    if filters.serial_key and filters.scope_key is not None:
        sources = [*sources, serial_keys.in_order(queryset, filters.scope_key, filters.serial_key)]
    # A condition in WHERE would read on until enough rows match, so it is selected as a column.
    # The task is compared below, once the entries have shown which former paths it has.
    conditions = replace(filters, task="").conditions()
    matches = ExpressionWrapper(Q(*conditions.values()), BooleanField()) if conditions else Value(True)
    but_search = (condition for name, condition in conditions.items() if name != SEARCH)
    skips = Q(HAS_LARGE_ARGUMENTS, *but_search) if filters.in_payload else Value(False)
    columns = (matches, ExpressionWrapper(skips, BooleanField()), order.expression, "task_path")
    first, *others = (
        rows.values_list("pk", Value(number), *columns)[: window + 1] for number, rows in enumerate(sources)
    )
    seen = [0] * len(sources)
    sort_keys: dict[int, Any] = {}
    unsearched = set()
    has_misses = False
    # PostgreSQL expects few failures after a burst of them, and in any period. It would sort them all.
    with without_sorts(queryset.db):
        entries = list(first.union(*others, all=True) if others else first)
    paths = {path for _pk, _number, fits, is_large, _key, path in entries if fits or is_large}
    paths = paths_named(filters.task, paths) if filters.task else paths
    for pk, number, fits, is_large, key, path in entries:
        is_match = fits and path in paths
        seen[number] += 1
        has_misses |= not is_match
        if is_large and not is_match and path in paths:
            unsearched.add(pk)
        if is_match and seen[number] <= window:
            sort_keys[pk] = (key is None, key, pk)
    kept = sorted(sort_keys, key=sort_keys.__getitem__, reverse=order.descending)[: counts.DEPTH + 1]
    return Selection(
        rows=queryset.filter(pk__in=kept),
        order=(order, "-id" if order.descending else "id"),
        note=note,
        # A full list without misses is not partial: the note about its last page covers what is left out.
        is_partial=max(seen) > window and (has_misses or len(kept) <= counts.DEPTH),
        unsearched=len(unsearched),
        continues_by=continues_by,
    )


def search(queryset: QuerySet[Run], term: str, *, in_payload: bool) -> QuerySet[Run]:
    """Return the runs that a list would show for this search, for callers that have no list."""
    if "\0" in term:
        return queryset.none()
    with index_scans_only(queryset.db):
        return select(queryset, RunFilters(search=term).searching(queryset, in_payload=in_payload)).rows


def _with_last_error(queryset: QuerySet[Run], *, with_message: bool) -> QuerySet[Run]:
    """Annotate `error_class` and `traceback_end`, so that a list loads no whole traceback."""
    end = Right(TRACEBACK, _TRACEBACK_END) if with_message else Value("")
    return queryset.annotate(error_class=ERROR_CLASS, traceback_end=end)


class RunChangeList(DatabaseChangeList):
    """Django's change list, on the bounded selection of `select()`."""

    model_admin: Any
    query: str

    def __init__(self, request: HttpRequest, *args: Any, **kwargs: Any) -> None:
        self.filters = RunFilters.parse(request.GET)
        names.expect([self.filters.scope_key])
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
            with_payload = self.model_admin.has_payload_permission(request)
            self.filters = self.filters.searching(self.root_queryset, in_payload=with_payload)
            self.selection = select(self.root_queryset, self.filters)
            self.root_queryset = _with_last_error(self.selection.rows, with_message=with_payload)
            if with_payload:
                self.root_queryset = with_arguments(self.root_queryset)
        # The selection has done the search, which Django would repeat.
        term, self.query = self.query, ""
        try:
            return super().get_queryset(request, *args, **kwargs)
        finally:
            self.query = term

    def get_ordering(self, request: HttpRequest, queryset: Any) -> list[Any]:
        if self.filters.conditions():
            return list(self.selection.order)
        return list(super().get_ordering(request, queryset))

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        may_match = self.result_count or self.selection.is_partial
        self.tools = bulk_tools(self.model_admin, request, self.filters) if may_match else []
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
