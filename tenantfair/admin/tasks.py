"""The list of tasks, and a page for each: its runs by state, failure rate, duration and pause."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import Any, Final
from urllib.parse import urlencode

from django.utils.formats import number_format
from django.utils.translation import gettext as _

from tenantfair import frameworks, policy
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.breakdown import (
    LISTED,
    BreakdownAdminMixin,
    Row,
    count_cell,
    matching,
    notes,
    table,
)
from tenantfair.admin.base.counts import count_up_to, number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import STATE_LABELS, Tile, code, duration, exact_time, highlight, link
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.core.display import printable
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Task
from tenantfair.monitoring.breakdown import WINDOW, WORDS, Breakdown, Group
from tenantfair.policy.aside import is_aside

# The list's orders by the parameter `o`, each the highest first.
_ORDERS: Final[dict[str, Callable[[Group], Any]]] = {
    "runs": lambda group: group.counts.total(),
    "failures": lambda group: (group.failure_rate or 0, group.counts["retrying"]),
    "duration": lambda group: group.mean_duration or timedelta(0),
}
_IN_LIST: Final = ("running", "due", "scheduled", "retrying", "waiting", "poisoned", "completed", "failed")
# The list has these columns only while a run is in that state.
_RARE: Final = frozenset({"waiting", "poisoned"})
_TROUBLE: Final = frozenset({"retrying", "poisoned", "failed"})


class TaskAdminMixin(BreakdownAdminMixin[Task]):
    """The tasks that have runs or are paused. `?task=PATH` is the page of one."""

    column = "task_path"
    kind = "task"

    def get_page(self, access: Access, figures: Breakdown) -> tuple[str, dict[str, Any]]:
        default = policy.get_default(using=access.using)
        make_row = self.row_maker(access, default)
        if path := access.request.GET.get("task"):
            return "task.html", self._one(access, figures, path, make_row(path, code(path), []))
        return "breakdown.html", self._all(access, figures, default.paused_tasks, make_row)

    def _all(
        self, access: Access, figures: Breakdown, paused: tuple[str, ...], make_row: Callable[..., Row]
    ) -> dict[str, Any]:
        query, links = access.request.GET, Links(access)
        order = _ORDERS.get(query.get("o", ""), _ORDERS["runs"])
        paths = matching(access.request, [*figures.groups, *(() if access.is_limited else paused)])
        paths.sort(key=lambda path: (path in paused, order(figures.groups[path])), reverse=True)

        words = [
            word for word in _IN_LIST if word not in _RARE or any(figures.count(path, word) for path in paths)
        ]

        def sorting(name: str) -> str:
            return self.url("changelist", query=urlencode({"q": query.get("q", ""), "o": name}))

        def row(path: str) -> Row:
            group, url = figures.groups[path], self.url("changelist", query=urlencode({"task": path}))
            cells: list[object] = [
                count_cell(figures.count(path, word), links, task=path, state=_filter(word)) for word in words
            ]
            cells += [
                highlight(_rate(group)) if group.failure_rate else _rate(group),
                _span(group.mean_duration),
            ]
            return make_row(path, link(code(frameworks.task_name(path)), url), cells)

        columns = [
            (_("task"), sorting("runs")),
            *((_("waiting") if word == "waiting" else STATE_LABELS[word], "") for word in words),
            (_("failure rate"), sorting("failures")),
            (_("mean duration"), sorting("duration")),
        ]
        context = {"title": _("Tasks"), "notes": [*_basis(figures), *notes(figures, len(paths))]}
        return context | table(access.request, columns, map(row, paths[:LISTED]))

    def _one(self, access: Access, figures: Breakdown, path: str, row: Row) -> dict[str, Any]:
        links, group = Links(access), figures.groups[path]
        pause = []
        if row.pause.is_paused and not access.is_limited:
            with index_scans_only(access.using):
                held = count_up_to(
                    access.unhidden_runs.filter(is_aside(path)).order_by("wake_at", "id"), WINDOW
                )
            group.counts["scheduled"] = max(group.counts["scheduled"], held.value)
            pause = [Tile(_("held by the pause"), number(held), details=[_("counted as scheduled")])]
        states = [
            Tile(
                str(STATE_LABELS[word]),
                number(figures.count(path, word)),
                links.runs(task=path, state=_filter(word)),
                is_bad=word in _TROUBLE and bool(figures.count(path, word)),
            )
            for word in WORDS
        ]
        ended = {"failed": number(group.counts["failed"]), "ended": number(group.ended)}
        outcomes = [
            Tile(
                _("failure rate"),
                _rate(group),
                details=[_("%(failed)s of %(ended)s runs") % ended],
                is_bad=bool(group.failure_rate),
            ),
            Tile(_("mean duration"), _span(group.mean_duration), details=[_("of a run's last attempt")]),
            Tile(_("longest duration"), _span(group.max_duration)),
        ]
        actions = [
            (_("All its runs"), links.runs(task=path)),
            (_("Retry its failed runs"), links.bulk("retry", task=path, state="failed")),
            (_("All tasks"), self.url("changelist")),
        ]
        return {
            "title": printable(frameworks.task_name(path)),
            "row": row,
            "tile_rows": [pause + outcomes, states],
            "actions": [(label, url) for label, url in actions if url],
            "notes": [*_basis(figures), *notes(figures)],
        }


class TaskAdmin(TaskAdminMixin, ThemedModelAdmin):
    """The tasks on the default admin site."""


def _filter(word: str) -> str:
    """Return the filter of exactly this state. Poisoned runs have a count of their own here."""
    return "failed_only" if word == "failed" else word


def _basis(figures: Breakdown) -> list[str]:
    if "completed" not in figures.cut_short or figures.since is None:
        return []
    text = _(
        "Failure rates and durations are those of %(number)s finished runs of all tasks, since %(time)s."
    )
    return [text % {"number": number(figures.finished), "time": exact_time(figures.since)}]


def _rate(group: Group) -> str:
    if (rate := group.failure_rate) is None:
        return "-"
    # Neither one failure nor one success among many runs is rounded away.
    digits = 0 if rate in (0, 1) or 0.01 <= rate <= 0.99 else 2
    return f"{number_format(round(100 * rate, digits), digits)} %"


def _span(span: timedelta | None) -> str:
    if span is None or span >= timedelta(seconds=10):
        return duration(span)
    if span >= timedelta(seconds=1):
        return f"{number_format(round(span.total_seconds(), 1), 1)} s"
    return f"{max(span // timedelta(milliseconds=1), 0)} ms"
