"""Selects the runs of a list from a bounded part of the indexes.

If one index holds exactly the wanted rows, the list is the start of that index. Otherwise the filters are
applied to the first entries of each index that can hold a match, and the list says when there were more.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from django.db.models import BooleanField, ExpressionWrapper, F, Q, QuerySet, Value
from django.db.models.expressions import OrderBy
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from tenantfair.admin import paginator, run_slices
from tenantfair.admin.run_filters import DUE, SCOPE, SEARCH, STATE, UNSUCCESSFUL, RunFilters
from tenantfair.admin.run_slices import NEWEST_FIRST
from tenantfair.db.plans import without_sorts
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT

# How many index entries are looked at where an index holds more than the wanted rows.
WINDOW: Final = 5_000

_SLICES: Final = {
    "queued": run_slices.QUEUED,
    "ready": run_slices.READY,
    "claimed": run_slices.CLAIMED,
    "scheduled": run_slices.SCHEDULED,
    "waiting": run_slices.WAITING,
    "poisoned": run_slices.POISONED,
    "completed": run_slices.FINISHED,
    "failed": run_slices.FAILED,
    "cancelled": run_slices.CANCELLED,
}

_NEXT_FIRST: Final = _("In the order they become due.")
_BY_TENANT: Final = _("By tenant, the oldest first.")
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
        text = gettext(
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
        return _sift(queryset, [running], filters, order, gettext("The longest running first."))
    if state == DUE:
        due = [_source(queryset, name, filters) for name in filters.states]
        return _sift(queryset, due, filters, F("wake_at").asc(), gettext("The longest waiting first."))
    if state == UNSUCCESSFUL or (state in {"failed", "poisoned"} and _needs_failure_index(filters)):
        failed = [run_slices.failures(queryset, filters)]
        note = gettext("The latest failure first.")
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
    sources = [*newest, run_slices.failures(queryset, filters)]
    names, window = filters.conditions().keys(), WINDOW
    if names == {SEARCH}:
        # The end of an id usually comes from a list: of the newest runs, or the first pages of one state.
        sources = [queryset.order_by("-id"), *(rows[: WINDOW // 10] for rows in sources)]
    elif names == {SCOPE}:
        # Every entry matches, so no source is read further than the pages reach.
        window = paginator.DEPTH + 1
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
    kept = sorted(found, key=found.__getitem__, reverse=order.descending)[: paginator.DEPTH + 1]
    return Selection(
        rows=queryset.filter(pk__in=kept),
        order=(order, "-id" if order.descending else "id"),
        note=note,
        # A full list that dropped no run says by itself where its pages end.
        is_partial=max(seen) > window and (has_misses or len(kept) <= paginator.DEPTH),
        continues_by=continues_by,
    )


def search(queryset: QuerySet[Run], term: str) -> QuerySet[Run]:
    """Return the run with this id, or those among the list's first runs whose id ends in these digits."""
    filters = RunFilters(search=term.strip())
    if not filters.seeks_one:
        queryset = queryset.filter(pk__in=list(queryset.values_list("pk", flat=True)[:WINDOW]))
    return queryset.filter(*filters.conditions().values())
