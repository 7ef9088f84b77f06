"""The actions on runs: their words, their permissions, and the report of what they did."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from django.contrib import admin, messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.formats import number_format
from django.utils.functional import Promise
from django.utils.translation import gettext_lazy, ngettext_lazy

from tenantfair import policy, runs
from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import M, current_alias
from tenantfair.admin.base.links import shown_tenant
from tenantfair.admin.base.markup import short_id, task_name, tenant_cell
from tenantfair.admin.base.mixins import BoundedAdminMixin, ReadOnlyAdminMixin
from tenantfair.admin.base.theme import STYLE_SHEETS
from tenantfair.admin.runs.filters import TENANT, with_typed_tenant
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Batch, Run
from tenantfair.runs import states
from tenantfair.runs.actions import single

# How many runs one request changes at most, so that it ends within a proxy's timeout.
RUNS_PER_REQUEST: Final = 50_000
# How many runs a confirmation names that share a worker with a cancelled one.
_MOST_NEIGHBOURS: Final = 20
_LEFT_ALONE: Final = {
    "busy": ngettext_lazy(
        "%d run is held by another session at this moment and was left alone. Try again.",
        "%d runs are held by another session at this moment and were left alone. Try again.",
    ),
    "taken": ngettext_lazy(
        "%d run was left alone: an unfinished run has its unique key.",
        "%d runs were left alone: unfinished runs have their unique keys.",
    ),
    "held": ngettext_lazy(
        "%d run was left alone: its task is paused.",
        "%d runs were left alone: their task is paused.",
    ),
    "unfit": ngettext_lazy(
        "%d run was left alone: its state does not allow it.",
        "%d runs were left alone: their state does not allow it.",
    ),
}


class RunActionsMixin(ReadOnlyAdminMixin[M]):
    """What the pages of runs and of batches share: their permissions, the tenant, and a row's buttons."""

    change_form_template = "tenantfair/admin/run_form.html"

    class Media:
        css: ClassVar = {"all": [*STYLE_SHEETS, "tenantfair/runs.css"]}

    def has_cancel_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.cancel_run"))

    def has_retry_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.retry_run"))

    def has_payload_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.view_payload"))

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        if TENANT in request.GET and names.is_searchable() and self.has_view_or_change_permission(request):
            query = with_typed_tenant(request.GET, Access(self.admin_site, request).unhidden_tenants)
            return HttpResponseRedirect(self.url("changelist", query=query))
        return super().changelist_view(request, extra_context)

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        context |= {"checkbox_name": ACTION_CHECKBOX_NAME, "changelist_url": self.list_url(request)}
        return super().render_change_form(request, context, *args, **kwargs)

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Run | Batch) -> Any:
        return shown_tenant(obj.scope_key, tenant_cell(obj.scope_key))


@dataclass(frozen=True, kw_only=True, slots=True)
class RunAction:
    """One operation of `tenantfair.runs` as an admin action, on chosen runs or on all that match."""

    name: str
    operation: Callable[..., Any]
    transition: states.Transition
    title: Promise
    tool: Promise
    bulk_title: Promise
    question: Promise
    explanation: Promise
    done: Promise
    log: str

    @property
    def states(self) -> frozenset[str]:
        return frozenset(self.transition.states)

    @property
    def bulk_view(self) -> str:
        """The name of the view that acts on all runs that match."""
        return f"{self.transition.name}_matching"

    def held_tasks(self) -> tuple[str, ...]:
        """Return the tasks whose runs it leaves alone, because their pause would undo it."""
        return policy.get_default(using=current_alias()).paused_tasks if self is RUN_NOW else ()

    def ask(self, number: int) -> str:
        """Return the sentence that says how many runs will change."""
        return _with_number(self.question, number)

    def is_allowed(self, page: BoundedAdminMixin[Run], request: HttpRequest) -> bool:
        """Return whether the user has the permission, and the host has not removed the action."""
        has_permission = getattr(page, "has_cancel_permission" if self is CANCEL else "has_retry_permission")
        return self.name in (page.actions or ()) and bool(has_permission(request))


CANCEL: Final = RunAction(
    name="cancel_runs",
    operation=runs.cancel,
    transition=states.CANCEL,
    title=gettext_lazy("Cancel runs"),
    tool=gettext_lazy("Cancel this run"),
    bulk_title=gettext_lazy("Cancel all matching"),
    question=ngettext_lazy("%d run will be cancelled.", "%d runs will be cancelled."),
    explanation=gettext_lazy(
        "A cancelled run cannot be brought back. If it is running, its task is asked to stop and its result"
        " is dropped. A task that goes on is ended after CANCEL_GRACE."
    ),
    done=ngettext_lazy("%d run was cancelled.", "%d runs were cancelled."),
    log="Cancelled.",
)
RETRY: Final = RunAction(
    name="retry_runs",
    operation=runs.retry,
    transition=states.RETRY,
    title=gettext_lazy("Retry runs"),
    tool=gettext_lazy("Retry this run"),
    bulk_title=gettext_lazy("Retry all matching"),
    question=ngettext_lazy("%d run will be queued again.", "%d runs will be queued again."),
    explanation=gettext_lazy(
        "A retried run is due at once, and its attempts and retries are counted from zero."
    ),
    done=ngettext_lazy("%d run was queued again.", "%d runs were queued again."),
    log="Retried.",
)
RUN_NOW: Final = RunAction(
    name="run_now",
    operation=single.run_now,
    transition=states.RUN_NOW,
    title=gettext_lazy("Run now"),
    tool=gettext_lazy("Run now"),
    bulk_title=gettext_lazy("Run all matching now"),
    question=ngettext_lazy("%d run will be due now.", "%d runs will be due now."),
    explanation=gettext_lazy(
        "A run keeps its count of attempts, and its tenant's limits still hold. A run of a paused task is"
        " left alone."
    ),
    done=ngettext_lazy("%d run is due now.", "%d runs are due now."),
    log="Made due.",
)
ACTIONS: Final = (CANCEL, RETRY, RUN_NOW)


def listed_state(run: Run) -> str:
    """Return the state that `RunAdminMixin.get_queryset()` has annotated."""
    return str(vars(run)["derived"])


def neighbours(
    page: BoundedAdminMixin[Run], request: HttpRequest, action: RunAction, affected: QuerySet[Run]
) -> dict[str, Any] | None:
    """Return the first visible runs that a cancel leaves running beside `affected`; None without any."""
    if action is not CANCEL:
        return None
    with index_scans_only(current_alias()):
        stopped = dict(
            affected.using(current_alias()).filter(states.IS_CLAIMED).values_list("pk", "claimed_by")
        )
        running = states.SLICES["claimed"].of(page.get_queryset(request), None)
        others = running.filter(claimed_by__in=set(stopped.values())).exclude(pk__in=stopped)
        found = list(others[: _MOST_NEIGHBOURS + 1])
    lines = [(short_id(run.run_id), task_name(run.task_path), shown_tenant(run.scope_key)) for run in found]
    return {"runs": lines[:_MOST_NEIGHBOURS], "has_more": len(lines) > _MOST_NEIGHBOURS} if lines else None


def report(
    page: BoundedAdminMixin[Any], request: HttpRequest, action: RunAction, *, done: int = 0, **left_alone: int
) -> None:
    """Tell the user how many runs were changed, and by the keys of `_LEFT_ALONE` why others were not."""
    if done:
        page.message_user(request, _with_number(action.done, done), messages.SUCCESS)
    for why, text in _LEFT_ALONE.items():
        if count := left_alone.get(why):
            page.message_user(request, text % count, messages.WARNING)


def _with_number(text: Promise, number: int) -> str:
    """Format a plural message with its number, using the reader's thousands separator."""
    return str(text % number).replace(str(number), number_format(number, force_grouping=True), 1)
