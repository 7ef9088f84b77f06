"""The base of the pages of tasks and queues: their figures, their table, and the button that pauses one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, ClassVar, Final, Literal, NamedTuple

from django import forms
from django.contrib import messages
from django.core.exceptions import BadRequest, PermissionDenied, ValidationError
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from tenantfair.admin.base.access import Access
from tenantfair.admin.base.counts import number, surveyed_due
from tenantfair.admin.base.databases import M
from tenantfair.admin.base.forms import require_option_support
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import link
from tenantfair.admin.base.mixins import ReadOnlyAdminMixin, batched_path, require_tables
from tenantfair.admin.base.pauses import Pause, named_pauses, pause_detail
from tenantfair.admin.base.pausing import PauseForm
from tenantfair.admin.base.theme import STYLE_SHEETS
from tenantfair.admin.base.versions import locked_policy, version_field
from tenantfair.core.display import quoted
from tenantfair.core.values import queue_problem
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Policy
from tenantfair.monitoring import Count, breakdown
from tenantfair.monitoring.breakdown import Breakdown
from tenantfair.monitoring.figures import LIVE_TENANTS
from tenantfair.policy import DefaultPolicy
from tenantfair.policy.domain import paths_to_pause

LISTED: Final = 100


class _SwitchForm(PauseForm):
    name = forms.CharField(widget=forms.HiddenInput, strip=False)
    expected_version = version_field()


class Row(NamedTuple):
    """One task or queue in the table."""

    heading: SafeString
    cells: list[object]
    pause: Pause
    pause_detail: str


class BreakdownAdminMixin(ReadOnlyAdminMixin[M]):
    """A single page that adds up the runs which the site shows to the user."""

    column: ClassVar[Literal["task_path", "queue_name"]]
    kind: ClassVar[Literal["task", "queue"]]

    class Media:
        css: ClassVar = {"all": [*STYLE_SHEETS, "tenantfair/tables.css"]}

    def get_urls(self) -> list[URLPattern]:
        # The pause of a task commits in batches.
        return [batched_path(self, "", self.changelist_view, "changelist")]

    def has_pause_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may change the policy. A pause holds for all tenants."""
        access = Access(self.admin_site, request)
        page = access.admin_of(Policy)
        return page is not None and page.has_change_permission(request) and not access.is_limited

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        require_tables()
        if not self.has_view_permission(request):
            raise PermissionDenied
        if any("\0" in value for value in request.GET.values()):
            raise BadRequest("a name has no null character")
        return self.respond(Access(self.admin_site, request), extra_context or {})

    def respond(self, access: Access, extra_context: dict[str, Any]) -> HttpResponse:
        """Answer the request of a user who may view the page."""
        request = access.request
        if request.method == "POST":
            return self._switch(access)
        template, context = self.get_page(access, self._read(access))
        context["may_pause"] = self.has_pause_permission(request)
        return self.render_page(request, template, context | extra_context)

    def get_page(self, access: Access, figures: Breakdown) -> tuple[str, dict[str, Any]]:
        """Return the template and its context."""
        raise NotImplementedError

    def row_maker(self, access: Access, default: DefaultPolicy) -> Callable[..., Row]:
        """Return a function that gives the row for a name, a heading and cells."""
        pauses = named_pauses(self.kind, default)

        def row(name: str, heading: SafeString, cells: list[object]) -> Row:
            pause = pauses.get(name, Pause(self.kind, name, 0))
            return Row(heading, cells, pause, pause_detail(access, pause))

        return row

    def _read(self, access: Access) -> Breakdown:
        if not access.is_limited:
            figures = breakdown.read(self.column, access.unhidden_runs)
            if figures.cut_short:
                surveyed = surveyed_due(self.column, access.using)
                breakdown.add_hidden(figures, self.column, surveyed, using=access.using)
            return figures
        keys = list(access.unhidden_tenants.order_by("pk").values_list("pk", flat=True)[: LIVE_TENANTS + 1])
        figures = breakdown.read(self.column, access.unhidden_runs, keys)
        if len(keys) > LIVE_TENANTS:
            figures.cut_short.update(breakdown.WORDS)
        return figures

    def _switch(self, access: Access) -> HttpResponse:
        request = access.request
        if not self.has_pause_permission(request):
            raise PermissionDenied
        form, name = _SwitchForm(request.POST), request.POST.get("name", "")
        if self.kind == "task":
            del form.fields["pause_for"]
        if not name or not request.POST.keys() & {"_pause", "_resume"}:
            raise BadRequest("no name, or no button")
        context: dict[str, Any] = {"title": quoted(name), "form": form, "back_url": request.get_full_path()}
        try:
            if form.is_valid():
                require_option_support(access.using)
                pauses_task = self.kind == "task" and form.switch and form.switch.is_paused
                paths = paths_to_pause(name, access.using) if pauses_task else None
                with locked_policy(access.using) as locked:
                    pause = named_pauses(self.kind, locked).get(name, Pause(self.kind, name, 0))
                    context["notes"] = [pause_detail(access, pause)]
                    form.compare(pause)
                    if form.switch:
                        form.switch.apply(form.pause, task_paths=paths)
        except ValidationError as error:
            form.add_error(None, error)
        except InvalidOption as error:
            raise BadRequest("not a name") from error
        if form.errors:
            again = {"button": _("Pause"), "fields": {"_pause": ""}} if "_pause" in request.POST else {}
            return self.render_page(request, "question.html", context | again)
        self.message_user(request, f"{quoted(name)}: {form.switch or form.pause.text}.", messages.SUCCESS)
        if self.kind == "queue" and "_pause" in request.POST and queue_problem(name):
            text = _("No backend in TASKS has the queue %s, so its pause may hold nothing back.")
            self.message_user(request, text % quoted(name), messages.WARNING)
        return HttpResponseRedirect(request.get_full_path())


def matching(request: HttpRequest, names: Iterable[str]) -> list[str]:
    term = request.GET.get("q", "").strip().casefold()
    return sorted({name for name in names if term in name.casefold()})


def table(request: HttpRequest, columns: Sequence[tuple[object, str]], rows: Iterable[Row]) -> dict[str, Any]:
    """Return the context of a table. A column is its label and the URL that sorts by it."""
    labels = [label for label, _url in columns[1:]]
    labelled = [(row, list(zip(labels, row.cells, strict=True))) for row in rows]
    return {"columns": columns, "rows": labelled, "term": request.GET.get("q", "")}


def count_cell(count: Count, links: Links, **filters: str) -> SafeString:
    return link(number(count), links.runs(**filters) if count or not count.is_exact else "")


def notes(figures: Breakdown, found: int = 0) -> list[str]:
    """Return what a reader must know about the limits of the figures and of the table."""
    texts = []
    if found > LISTED:
        texts.append(_("%(listed)d of %(found)s are listed.") % {"listed": LISTED, "found": number(found)})
    if figures.cut_short:
        texts.append(_("A number with + is a lower bound: there are more runs than this page reads."))
    if any(count.kind == "surveyed" for count in figures.beyond.values()):
        texts.append(_("A number with ~ is from the workers' last count."))
    return texts
