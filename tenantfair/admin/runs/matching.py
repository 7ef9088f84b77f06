"""Cancels, retries or hastens all runs that match a list's filters, after asking."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from django.contrib import messages
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ERROR_FLAG, ORDER_VAR, PAGE_VAR
from django.core import signing
from django.core.exceptions import BadRequest, PermissionDenied
from django.db.models import Exists, OuterRef, Q, QuerySet
from django.db.models.lookups import IsNull, LessThanOrEqual
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import databases
from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import DATABASE_VAR, current_alias, has_many_databases
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.mixins import BoundedAdminMixin, is_confirmed, selects_all
from tenantfair.admin.runs.actions import (
    ACTIONS,
    CANCEL,
    RUN_NOW,
    RUNS_PER_REQUEST,
    RunAction,
    RunActionsMixin,
    neighbours,
    report,
)
from tenantfair.admin.runs.filters import BATCH, DUE, PARAMETERS, RETRYING, SCOPE, SEARCH, RunFilters
from tenantfair.models import Batch, Run
from tenantfair.models.runs import FAILED_AT
from tenantfair.runs import states
from tenantfair.runs.actions.bulk import PartialResult, all_locked, cancel_batches, change_all
from tenantfair.runs.actions.selection import not_spared
from tenantfair.runs.states import database_now

_FILTERS: Final = PARAMETERS | {SEARCH}
# The parameters of a list that do not filter.
_PRESENTATION: Final = frozenset({PAGE_VAR, ORDER_VAR, ERROR_FLAG})


@dataclass(frozen=True, slots=True)
class _Progress:
    """When the confirmation was first shown, and the id of the last run that the action has reached."""

    asked_at: datetime
    after: int = 0

    def sign(self, salt: str) -> str:
        return signing.dumps([self.asked_at.isoformat(), self.after], salt=salt)

    @classmethod
    def read(cls, signed: str, salt: str) -> _Progress:
        try:
            asked_at, after = signing.loads(signed, salt=salt)
        except signing.BadSignature:
            raise BadRequest("This action was not confirmed with these filters.") from None
        return cls(datetime.fromisoformat(asked_at), after)


def _has_only_own_filters(request: HttpRequest) -> bool:
    """Return whether the URL has only our filters. An action on all matches would ignore any other."""
    database = {DATABASE_VAR} if has_many_databases() else set()
    return request.GET.keys() <= _FILTERS | _PRESENTATION | database


def confirmation_url(page: BoundedAdminMixin[Run], request: HttpRequest, action: RunAction) -> str:
    """Return the URL of the confirmation for the list that the request shows."""
    return page.url(action.bulk_view, query=_query(request))


def bulk_tools(
    page: BoundedAdminMixin[Run], request: HttpRequest, filters: RunFilters
) -> list[tuple[str, Any]]:
    """Return the URL and label of each action that the user may apply to all runs of this list."""
    if not filters.conditions() or filters.run_id or not _has_only_own_filters(request):
        return []
    return [
        (confirmation_url(page, request, action), action.bulk_title)
        for action in ACTIONS
        if action.is_allowed(page, request) and not action.states.isdisjoint(filters.states)
        if action is not RUN_NOW or filters.state
    ]


def action_on_all(page: BoundedAdminMixin[Run], request: HttpRequest) -> RunAction | None:
    """Return the action that a list's form asks for, if it is one of ours and all runs are selected."""
    if not selects_all(request) or is_confirmed(request) or not _has_only_own_filters(request):
        return None
    # A list can have a form above and below its rows; the index names the one that was sent.
    posted = {str(index): name for index, name in enumerate(request.POST.getlist("action"))}
    name = posted.get(request.POST.get("index", "0"))
    action = next((action for action in ACTIONS if action.name == name), None)
    return action if action and action.is_allowed(page, request) else None


def act_on_matching(page: RunActionsMixin[Run], action: RunAction, request: HttpRequest) -> HttpResponse:
    """Ask on GET. On POST change the runs, and ask again if one request could not reach them all."""
    if not (page.has_view_or_change_permission(request) and action.is_allowed(page, request)):
        raise PermissionDenied
    visible = page.get_queryset(request)
    salt = f"tenantfair.admin.{action.bulk_view}.{current_alias()}?{_query(request)}"
    # If the search finds other tenants by then, the user has not confirmed their runs.
    salt += "".join(f" {key}" for key in names.search(typed_tenant(request.GET.get(SEARCH, ""))))
    if request.method == "POST":
        progress = _Progress.read(request.POST.get("position", ""), salt)
    else:
        progress = _Progress(database_now(current_alias()))
    try:
        filters = RunFilters.parse(request.GET, now=progress.asked_at)
    except IncorrectLookupParameters:
        filters = None
    if filters is None or not _has_only_own_filters(request):
        text = _("These filters are not valid. Nothing was changed.")
        return page.redirect_with(request, text, messages.ERROR)
    if not filters.conditions():
        text = _("Choose a filter first: all runs cannot be changed at once. Nothing was changed.")
        return page.redirect_with(request, text, messages.ERROR)
    if _names_hidden_tenant(page, request, filters):
        text = _("You can see no run of this tenant. Nothing was changed.")
        return page.redirect_with(request, text, messages.ERROR)

    filters = filters.searching(visible, in_payload=page.has_payload_permission(request))
    if filters.task:
        others = _confirmed_runs(visible, replace(filters, task=""), progress.asked_at).using(current_alias())
        filters = filters.among(states.task_paths_in_states(others, action.transition.states))
    matching = _confirmed_runs(visible, filters, progress.asked_at).exclude(task_path__in=action.held_tasks())
    allowed = not_spared(action.transition, names_task=bool(filters.task))
    matching, spared = matching.filter(allowed), matching.exclude(allowed)
    list_url = page.url("changelist", query=_query(request))
    batch_ids = _whole_batches(matching, filters) if action is CANCEL else []
    if request.method == "POST":
        described: dict[str, Any] = {"scope_key": filters.scope_key, "filters": _for_audit(filters, action)}
        if batch_ids and not cancel_batches(databases.get(current_alias()), batch_ids, **described):
            outcome = all_locked(action.transition, matching)
        else:
            outcome = change_all(
                action.transition, matching, limit=RUNS_PER_REQUEST, after=progress.after, **described
            )
        report(page, request, action, done=outcome.changed, busy=outcome.locked, taken=outcome.key_taken)
        if not isinstance(outcome, PartialResult):
            if not (outcome.changed or outcome.locked or outcome.key_taken):
                page.message_user(request, _("No run matches any longer."), messages.INFO)
            return HttpResponseRedirect(list_url)
        progress = _Progress(progress.asked_at, outcome.last_id)

    remaining = change_all(action.transition, matching, after=progress.after, dry_run=True)
    notes = [action.explanation, _("Runs that are enqueued or fail from now on are left alone.")]
    if allowed and states.ids_in_states(spared.using(current_alias()), action.transition.states):
        notes.append(_("The runs of on_end tasks are left alone, unless you filter by their task."))
    if action.held_tasks():
        notes.append(_("The runs of paused tasks are left alone."))
    if batch_ids:
        notes.append(_("Their batches are cancelled too, so nothing follows them."))
    if remaining.key_taken:
        text = ngettext(
            "%d more run matches, but another run has its unique key.",
            "%d more runs match, but other runs have their unique keys.",
            remaining.key_taken,
        )
        notes.append(text % remaining.key_taken)
    has_begun = request.method == "POST"
    button = _("Continue") if has_begun else _("Yes, I’m sure")  # noqa: RUF001 - Django's text
    context = {
        "title": action.bulk_title,
        "question": action.ask(remaining.changed),
        "facts": filters.in_words(),
        "notes": notes,
        "neighbours": neighbours(page, request, action, matching),
        "fields": {"position": progress.sign(salt)},
        "button": button if remaining.changed else "",
        "has_begun": has_begun,
        "back_url": list_url,
    }
    return page.render_page(request, "question.html", context)


def _names_hidden_tenant(page: BoundedAdminMixin[Run], request: HttpRequest, filters: RunFilters) -> bool:
    """Return whether limited staff name a tenant that is not theirs, whose history would get an entry."""
    if filters.scope_key is None or not Access(page.admin_site, request).is_limited:
        return False
    visible = page.get_queryset(request).filter(scope_key=filters.scope_key)
    return not any(visible.filter(index).exists() for index in states.INDEXED_BY_TENANT)


def _confirmed_runs(visible: QuerySet[Run], filters: RunFilters, asked_at: datetime) -> QuerySet[Run]:
    """Return the runs that match, without those that were enqueued or failed after `asked_at`."""
    not_failed_later = Q(IsNull(FAILED_AT, True)) | Q(LessThanOrEqual(FAILED_AT, asked_at))
    return visible.filter(*filters.conditions().values(), not_failed_later, enqueued_at__lte=asked_at)


def _whole_batches(matching: QuerySet[Run], filters: RunFilters) -> list[UUID]:
    """Return the open batches of the matching runs, if the filters name only a tenant or a batch."""
    conditions = filters.conditions()
    if not conditions.keys() <= {SCOPE, BATCH} or not databases.get(current_alias()).value("has_batches"):
        return []
    # By their runs, because the user may not see all of them, and has confirmed no later ones.
    has_runs = Exists(matching.filter(batch_id=OuterRef("pk"), finished_at=None))
    batches = Batch.objects.using(current_alias()).filter(*conditions.values(), has_runs, finished_at=None)
    return list(batches.values_list("pk", flat=True))


def _for_audit(filters: RunFilters, action: RunAction) -> dict[str, Any]:
    states = [state for state in filters.states if state in action.states]
    values: dict[str, Any] = {
        "state": filters.state and ([filters.state] if filters.state in (DUE, RETRYING) else states),
        "task": filters.task,
        "queue": filters.queue,
        "error": filters.error,
        "worker": filters.worker,
        "batch": filters.batch_id and str(filters.batch_id),
        "since": filters.since and filters.since.isoformat(),
        "until": filters.until and filters.until.isoformat(),
        "run_id": filters.run_id and str(filters.run_id),
        # These may be payloads, which the history must not hold.
        "serial_key": bool(filters.serial_key),
        "search": bool(filters.search and not filters.run_id),
    }
    return {name: value for name, value in values.items() if value}


def _query(request: HttpRequest) -> str:
    query = request.GET.copy()
    for name in _PRESENTATION:
        query.pop(name, None)
    return query.urlencode()
