"""Cancels or retries all runs that match the filters of a list, after a confirmation with their number."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from django.contrib import messages
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ERROR_FLAG, ORDER_VAR, PAGE_VAR
from django.core import signing
from django.core.exceptions import BadRequest, PermissionDenied
from django.db.models import Q, QuerySet
from django.db.models.lookups import IsNull, LessThanOrEqual
from django.forms import BooleanField
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext, ngettext

from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.run_actions import ACTIONS, RunAction, report
from tenantfair.admin.run_filters import PARAMETERS, SEARCH, RunFilters
from tenantfair.admin.shown import PARAMETER, is_one_of_many, shown_database
from tenantfair.admin.standalone import question_page
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT
from tenantfair.runs.bulk import PartialResult, change_all
from tenantfair.runs.states import database_now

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
    database = {PARAMETER} if is_one_of_many() else set()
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
    across = BooleanField(required=False).to_python(request.POST.get("select_across"))
    if not across or request.POST.get("post") == "yes" or not has_only_own_filters(request):
        return None
    # A list can have a form above and below its rows; the index names the one that was sent.
    forms = {str(index): name for index, name in enumerate(request.POST.getlist("action"))}
    name = forms.get(request.POST.get("index", "0"))
    return next((one for one in ACTIONS if one.name == name and one.is_allowed(page, request)), None)


def view(page: BoundedAdminMixin[Run], action: RunAction, request: HttpRequest) -> HttpResponse:
    """Ask on GET. On POST change the runs, and ask again if one request could not reach them all."""
    if not (page.has_view_or_change_permission(request) and action.is_allowed(page, request)):
        raise PermissionDenied
    visible = page.get_queryset(request)
    salt = f"tenantfair.admin.{action.bulk_view}.{shown_database()}?{_query(request)}"
    if request.method == "POST":
        position = _Position.read(request.POST.get("position", ""), salt)
    else:
        position = _Position(database_now(shown_database()))
    try:
        filters = RunFilters.parse(request.GET, now=position.shown_at)
    except IncorrectLookupParameters:
        filters = None
    if filters is None or not has_only_own_filters(request):
        return _refuse(page, request, gettext("These filters are not valid. Nothing was changed."))
    if not filters.conditions():
        text = gettext("Choose a filter first: all runs cannot be changed at once. Nothing was changed.")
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
                page.message_user(request, gettext("No run matches any longer."), messages.INFO)
            return HttpResponseRedirect(list_url)
        position = _Position(position.shown_at, result.last_id)

    left = change_all(action.transition, runs, after=position.after, dry_run=True)
    notes = [action.explanation, gettext("Runs that are enqueued or fail from now on are left alone.")]
    if left.key_taken:
        text = ngettext(
            "%d more run matches, but another run has its unique key.",
            "%d more runs match, but other runs have their unique keys.",
            left.key_taken,
        )
        notes.append(text % left.key_taken)
    button = gettext("Continue") if position.after else gettext("Yes, I’m sure")  # noqa: RUF001 - Django's text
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
