"""The base of the pages of tasks and queues: their figures, their table, and the button that pauses one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, ClassVar, Final, Literal, NamedTuple, TypeVar

from django.contrib import messages
from django.core.exceptions import BadRequest, PermissionDenied, ValidationError
from django.db.models import Model
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from tenantfair.admin.base.access import Access
from tenantfair.admin.base.counts import number, surveyed_due
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import link
from tenantfair.admin.base.mixins import ReadOnlyAdminMixin, batched_path, require_tables
from tenantfair.admin.base.pauses import pause_text
from tenantfair.admin.base.theme import STYLE_SHEETS
from tenantfair.admin.base.versions import locked_policy, require_unchanged, shown_version, version_of
from tenantfair.core.display import quoted
from tenantfair.exceptions import InactiveEngine, InvalidOption, NotInitialized
from tenantfair.models import Policy
from tenantfair.monitoring import Count, breakdown
from tenantfair.monitoring.breakdown import Breakdown
from tenantfair.monitoring.figures import LIVE_TENANTS
from tenantfair.policy import DefaultPolicy

M = TypeVar("M", bound=Model)

LISTED: Final = 100


class Pause(NamedTuple):
    """Whether a task or a queue is paused, and until when."""

    is_paused: bool
    until: datetime | None = None

    @property
    def version(self) -> int:
        return version_of(*self)


class Row(NamedTuple):
    """One task or queue in the table."""

    name: str
    heading: SafeString
    pause: Pause
    cells: list[object]


class BreakdownAdminMixin(ReadOnlyAdminMixin[M]):
    """A single page that adds up the runs which the site shows to the user."""

    column: ClassVar[Literal["task_path", "queue_name"]]
    # The functions of `tenantfair.policy`, by the action that is posted.
    switches: ClassVar[Mapping[str, Callable[..., object]]]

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

    def pause_of(self, default: DefaultPolicy, name: str) -> Pause:
        """Return the pause of one task or queue."""
        raise NotImplementedError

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
        action, name = request.POST.get("action", ""), request.POST.get("name", "")
        if action not in self.switches:
            raise BadRequest("unknown action")
        try:
            with locked_policy(access.using) as locked:
                pause = self.pause_of(locked, name)
                texts = {"stored": pause_text(*pause), "wanted": pause_text(action == "pause")}
                require_unchanged(shown := shown_version(request), pause.version, **texts)
                # Otherwise it is as the user wants it already.
                if shown == pause.version:
                    self.switches[action](name, using=access.using)
        except ValidationError as error:
            self.message_user(request, format_html("{}: {}", quoted(name), error.message), messages.ERROR)
        except InvalidOption as error:
            raise BadRequest("not a name") from error
        except InactiveEngine:
            self.message_user(request, _("The FIFO engine has no pauses."), messages.ERROR)
        except NotInitialized:
            text = _("The policy is not initialised yet: start a worker once.")
            self.message_user(request, text, messages.ERROR)
        else:
            text = (
                _("%s is paused. Its running runs end as usual.")
                if action == "pause"
                else _("%s is resumed.")
            )
            self.message_user(request, text % quoted(name), messages.SUCCESS)
        return HttpResponseRedirect(request.get_full_path())


def matching(request: HttpRequest, names: Iterable[str]) -> list[str]:
    """Return the names that contain the request's search term, sorted."""
    term = request.GET.get("q", "").strip().casefold()
    return sorted({name for name in names if term in name.casefold()})


def table(request: HttpRequest, columns: Sequence[tuple[object, str]], rows: Iterable[Row]) -> dict[str, Any]:
    """Return the context of a table. A column is its label and the URL that sorts by it."""
    labels = [label for label, _url in columns[1:]]
    labelled = [(row, list(zip(labels, row.cells, strict=True))) for row in rows]
    return {"columns": columns, "rows": labelled, "term": request.GET.get("q", "")}


def count_cell(count: Count, links: Links, **filters: str) -> SafeString:
    """Return a count, linked to its runs unless there are none."""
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
