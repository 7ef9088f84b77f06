"""The actions that cancel and retry runs: their confirmation page and their writes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ERROR_FLAG, ORDER_VAR, PAGE_VAR
from django.core import signing
from django.core.exceptions import BadRequest, PermissionDenied
from django.db.models import Q, QuerySet
from django.db.models.lookups import IsNull, LessThanOrEqual
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.formats import number_format
from django.utils.functional import Promise
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext, ngettext_lazy

from tenantfair import runs
from tenantfair.admin.base.databases import PARAMETER, current_alias, has_many_databases
from tenantfair.admin.base.markup import code, scope_label, state_badge
from tenantfair.admin.base.mixins import BoundedAdminMixin, question_page
from tenantfair.admin.runs.filters import PARAMETERS, SEARCH, RunFilters
from tenantfair.exceptions import RunBusy, RunNotActive, RunNotFound, UniqueKeyTaken
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT
from tenantfair.runs import states
from tenantfair.runs.bulk import PartialResult, change_all
from tenantfair.runs.states import database_now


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
        """The states that it changes."""
        return frozenset(self.transition.states)

    @property
    def bulk_view(self) -> str:
        """The name of the view that acts on all runs that match."""
        return f"{self.transition.name}_matching"

    def ask(self, number: int) -> str:
        """Return the sentence that says how many runs will change."""
        return _count(self.question, number)

    def is_allowed(self, page: BoundedAdminMixin[Run], request: HttpRequest) -> bool:
        """Return whether the user has the permission, and the host has not removed the action."""
        has_permission = getattr(page, f"has_{self.transition.name}_permission")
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
        "A cancelled run cannot be brought back. If it is running, its task is stopped within seconds and its"
        " result is dropped. A task that does not stop is ended with its worker process, whose other runs"
        " start again."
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
ACTIONS: Final = (CANCEL, RETRY)


def act(
    page: BoundedAdminMixin[Run], request: HttpRequest, queryset: QuerySet[Run], action: RunAction
) -> HttpResponse | None:
    """Ask for confirmation, then change each chosen run separately."""
    if request.POST.get("post") != "yes":
        return _ask(page, request, list(queryset), action)
    report(page, request, action, **_do(page, request, list(queryset), action))
    return None


def _ask(
    page: BoundedAdminMixin[Run], request: HttpRequest, chosen: list[Run], action: RunAction
) -> HttpResponse:
    possible = sum(derived(run) in action.states for run in chosen)
    return page.confirmation(
        request,
        action=action.name,
        title=str(action.title),
        question=action.ask(possible),
        explanation=action.explanation,
        possible=possible,
        columns=[_("run"), _("state"), _("tenant"), _("task")],
        rows=[
            {
                "object_id": run.pk,
                "hidden": [],
                "cells": [
                    run.run_id,
                    state_badge(derived(run)),
                    scope_label(run.scope_key),
                    code(run.task_path),
                ],
                "left_alone": derived(run) not in action.states,
            }
            for run in chosen
        ],
    )


def _do(
    page: BoundedAdminMixin[Run], request: HttpRequest, chosen: list[Run], action: RunAction
) -> Counter[str]:
    counted: Counter[str] = Counter()
    for run in chosen:
        if derived(run) not in action.states:
            counted["unfit"] += 1
            continue
        try:
            action.operation(run.run_id, using=current_alias())
        except RunBusy:
            counted["busy"] += 1
        except UniqueKeyTaken:
            counted["taken"] += 1
        except (RunNotActive, RunNotFound):
            counted["unfit"] += 1
        else:
            counted["done"] += 1
            page.log_change(request, run, action.log)
    return counted


def report(
    page: BoundedAdminMixin[Run],
    request: HttpRequest,
    action: RunAction,
    *,
    done: int = 0,
    busy: int = 0,
    taken: int = 0,
    unfit: int = 0,
) -> None:
    """Tell the user how many runs were changed, and why others were not."""
    if done:
        page.message_user(request, _count(action.done, done), messages.SUCCESS)
    if busy:
        text = ngettext(
            "%d run is held by another session at this moment and was left alone. Try again.",
            "%d runs are held by another session at this moment and were left alone. Try again.",
            busy,
        )
        page.message_user(request, text % busy, messages.WARNING)
    if taken:
        text = ngettext(
            "%d run was left alone: an unfinished run has its unique key.",
            "%d runs were left alone: unfinished runs have their unique keys.",
            taken,
        )
        page.message_user(request, text % taken, messages.WARNING)
    if unfit:
        text = ngettext(
            "%d run was left alone: its state does not allow it.",
            "%d runs were left alone: their state does not allow it.",
            unfit,
        )
        page.message_user(request, text % unfit, messages.WARNING)


def _count(text: Promise, number: int) -> str:
    """Return a text that depends on one number, with the reader's thousands separator."""
    return str(text % number).replace(str(number), number_format(number, force_grouping=True), 1)


def derived(run: Run) -> str:
    """Return the state that the admin's queryset annotates."""
    return str(vars(run)["derived"])


# How many runs one request changes at most, so that it ends within a proxy's timeout.
RUNS_PER_REQUEST: Final = 50_000

_FILTERS: Final = PARAMETERS | {SEARCH}
_PRESENTATION: Final = frozenset({PAGE_VAR, ORDER_VAR, ERROR_FLAG})


@dataclass(frozen=True, slots=True)
class _Position:
    """When the confirmation was first shown, and the id of the last run that the action has reached."""

    shown_at: datetime
    after: int = 0

    def sign(self, salt: str) -> str:
        return signing.dumps([self.shown_at.isoformat(), self.after], salt=salt)

    @classmethod
    def read(cls, signed: str, salt: str) -> _Position:
        try:
            shown_at, after = signing.loads(signed, salt=salt)
        except signing.BadSignature:
            raise BadRequest("This action was not confirmed with these filters.") from None
        return cls(datetime.fromisoformat(shown_at), after)


def has_only_own_filters(request: HttpRequest) -> bool:
    """Return whether the address has no filter of the host's, which an action on all matches would ignore."""
    database = {PARAMETER} if has_many_databases() else set()
    return request.GET.keys() <= _FILTERS | _PRESENTATION | database


def confirmation_url(page: BoundedAdminMixin[Run], request: HttpRequest, action: RunAction) -> str:
    """Return the address of the confirmation for the list that the request shows."""
    return page.url(action.bulk_view, query=_query(request))


def tools(page: BoundedAdminMixin[Run], request: HttpRequest, filters: RunFilters) -> list[tuple[str, Any]]:
    """Return the address and label of each action that the user may apply to all runs of this list."""
    if not filters.conditions() or filters.seeks_one or not has_only_own_filters(request):
        return []
    return [
        (confirmation_url(page, request, action), action.bulk_title)
        for action in ACTIONS
        if action.is_allowed(page, request) and not action.states.isdisjoint(filters.states)
    ]


def action_on_all(page: BoundedAdminMixin[Run], request: HttpRequest) -> RunAction | None:
    """Return the action that a list's form asks for, if it is one of ours and all runs are selected."""
    across = forms.BooleanField(required=False).to_python(request.POST.get("select_across"))
    if not across or request.POST.get("post") == "yes" or not has_only_own_filters(request):
        return None
    # A list can have a form above and below its rows; the index names the one that was sent.
    actions = {str(index): name for index, name in enumerate(request.POST.getlist("action"))}
    name = actions.get(request.POST.get("index", "0"))
    return next((one for one in ACTIONS if one.name == name and one.is_allowed(page, request)), None)


def view(page: BoundedAdminMixin[Run], action: RunAction, request: HttpRequest) -> HttpResponse:
    """Ask on GET. On POST change the runs, and ask again if one request could not reach them all."""
    if not (page.has_view_or_change_permission(request) and action.is_allowed(page, request)):
        raise PermissionDenied
    visible = page.get_queryset(request)
    salt = f"tenantfair.admin.{action.bulk_view}.{current_alias()}?{_query(request)}"
    if request.method == "POST":
        position = _Position.read(request.POST.get("position", ""), salt)
    else:
        position = _Position(database_now(current_alias()))
    try:
        filters = RunFilters.parse(request.GET, now=position.shown_at)
    except IncorrectLookupParameters:
        filters = None
    if filters is None or not has_only_own_filters(request):
        return _refuse(page, request, _("These filters are not valid. Nothing was changed."))
    if not filters.conditions():
        text = _("Choose a filter first: all runs cannot be changed at once. Nothing was changed.")
        return _refuse(page, request, text)

    runs = _as_shown(visible, filters, position.shown_at)
    list_url = page.url("changelist", query=_query(request))
    if request.method == "POST":
        result = change_all(
            action.transition,
            runs,
            scope_key=filters.scope_key,
            filters=_for_audit(filters, action),
            limit=RUNS_PER_REQUEST,
            after=position.after,
        )
        report(page, request, action, done=result.changed, busy=result.locked, taken=result.key_taken)
        if not isinstance(result, PartialResult):
            if not (result.changed or result.locked or result.key_taken):
                page.message_user(request, _("No run matches any longer."), messages.INFO)
            return HttpResponseRedirect(list_url)
        position = _Position(position.shown_at, result.last_id)

    left = change_all(action.transition, runs, after=position.after, dry_run=True)
    notes = [action.explanation, _("Runs that are enqueued or fail from now on are left alone.")]
    if left.key_taken:
        text = ngettext(
            "%d more run matches, but another run has its unique key.",
            "%d more runs match, but other runs have their unique keys.",
            left.key_taken,
        )
        notes.append(text % left.key_taken)
    button = _("Continue") if position.after else _("Yes, I’m sure")  # noqa: RUF001 - Django's text
    return question_page(
        page,
        request,
        title=action.bulk_title,
        question=action.ask(left.changed),
        facts=filters.in_words(),
        notes=notes,
        fields={"position": position.sign(salt)},
        button=button if left.changed else "",
        has_begun=bool(position.after),
        back_url=list_url,
    )


def _as_shown(visible: QuerySet[Run], filters: RunFilters, shown_at: datetime) -> QuerySet[Run]:
    """Return the runs that match, without those that were enqueued or failed after `shown_at`."""
    not_failed_later = Q(IsNull(FAILED_AT, True)) | Q(LessThanOrEqual(FAILED_AT, shown_at))
    return visible.filter(*filters.conditions().values(), not_failed_later, enqueued_at__lte=shown_at)


def _for_audit(filters: RunFilters, action: RunAction) -> dict[str, Any]:
    found = {
        "state": filters.state and [state for state in filters.states if state in action.states],
        "task": filters.task,
        "queue": filters.queue,
        "error": filters.error,
        "worker": filters.worker,
        "since": filters.since and filters.since.isoformat(),
        "until": filters.until and filters.until.isoformat(),
        "run_id": filters.search,
    }
    return {name: value for name, value in found.items() if value}


def _query(request: HttpRequest) -> str:
    query = request.GET.copy()
    for name in _PRESENTATION:
        query.pop(name, None)
    return query.urlencode()


def _refuse(page: BoundedAdminMixin[Run], request: HttpRequest, text: str) -> HttpResponse:
    page.message_user(request, text, messages.ERROR)
    return HttpResponseRedirect(page.url("changelist"))
