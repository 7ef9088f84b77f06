"""Cancels, retries or hastens runs after asking: the chosen ones, or all that match a list's filters."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, ClassVar, Final
from uuid import UUID

from django.contrib import messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ERROR_FLAG, ORDER_VAR, PAGE_VAR
from django.core import signing
from django.core.exceptions import BadRequest, PermissionDenied
from django.db.models import Exists, OuterRef, Q, QuerySet
from django.db.models.lookups import IsNull, LessThanOrEqual
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.formats import number_format
from django.utils.functional import Promise
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext, ngettext_lazy

from tenantfair import databases, frameworks, policy, runs
from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access, record
from tenantfair.admin.base.databases import DATABASE_VAR, current_alias, has_many_databases
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import shown_tenant
from tenantfair.admin.base.markup import code, short_id, state_badge, task_name
from tenantfair.admin.base.mixins import BoundedAdminMixin, M, ReadOnlyAdminMixin, is_confirmed, selects_all
from tenantfair.admin.base.theme import STYLE_SHEETS
from tenantfair.admin.runs.filters import (
    BATCH,
    DUE,
    PARAMETERS,
    RETRYING,
    SCOPE,
    SEARCH,
    TENANT,
    RunFilters,
    with_typed_tenant,
)
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import BatchClosed, RunBusy, RunNotActive, RunNotFound, UniqueKeyTaken
from tenantfair.models import Batch, Run
from tenantfair.models.runs import FAILED_AT
from tenantfair.runs import states
from tenantfair.runs.actions import single
from tenantfair.runs.actions.bulk import PartialResult, all_locked, cancel_batches, change_all
from tenantfair.runs.actions.selection import not_spared
from tenantfair.runs.states import database_now
from tenantfair.runs.successors import serial_keys

# How many runs one request changes at most, so that it ends within a proxy's timeout.
RUNS_PER_REQUEST: Final = 50_000
# How many runs a confirmation names that share a worker with a cancelled one.
_MOST_NEIGHBOURS: Final = 20

_FILTERS: Final = PARAMETERS | {SEARCH}
# The parameters of a list that do not filter.
_PRESENTATION: Final = frozenset({PAGE_VAR, ORDER_VAR, ERROR_FLAG})


class RunActionsMixin(ReadOnlyAdminMixin[M]):
    """What the pages of runs and of batches share: their permissions, and the buttons above a row."""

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


def _neighbours(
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


# The chosen runs


def act_on_chosen(
    page: BoundedAdminMixin[Run], request: HttpRequest, queryset: QuerySet[Run], action: RunAction
) -> HttpResponse | None:
    """Ask for confirmation, then change each chosen run separately."""
    if not is_confirmed(request):
        return _confirm_chosen(page, request, list(queryset), action)
    report(page, request, action, **_change_chosen(page, request, list(queryset), action))
    return None


def _confirm_chosen(
    page: BoundedAdminMixin[Run], request: HttpRequest, chosen: list[Run], action: RunAction
) -> HttpResponse:
    held = action.held_tasks()
    fitting = {run.pk for run in chosen if listed_state(run) in action.states and run.task_path not in held}
    possible = len(fitting)
    return page.confirmation(
        request,
        action=action.name,
        title=str(action.title),
        question=action.ask(possible),
        explanation=action.explanation,
        possible=possible,
        neighbours=_neighbours(page, request, action, Run.objects.filter(pk__in=[run.pk for run in chosen])),
        columns=[_("run"), _("state"), _("tenant"), _("task")],
        rows=[
            {
                "object_id": run.pk,
                "cells": [
                    run.run_id,
                    state_badge(vars(run)["word"]),
                    shown_tenant(run.scope_key),
                    code(frameworks.task_name(run.task_path)),
                ],
                "left_alone": run.pk not in fitting,
            }
            for run in chosen
        ],
    )


def _change_chosen(
    page: BoundedAdminMixin[Run], request: HttpRequest, chosen: list[Run], action: RunAction
) -> Counter[str]:
    counted, changed = Counter[str](), Counter[tuple[str, str, str]]()
    held = action.held_tasks()
    if action is CANCEL:
        by_id = {run.pk: run for run in chosen}
        behind = serial_keys.last_first(Run.objects.using(current_alias()).filter(pk__in=by_id), by_id)
        chosen = [by_id[pk] for pk in dict.fromkeys([*behind, *by_id])]
    for run in chosen:
        if listed_state(run) not in action.states:
            counted["unfit"] += 1
            continue
        if run.task_path in held:
            counted["held"] += 1
            continue
        try:
            action.operation(run.run_id, tenant_id=runs.ALL_TENANTS, using=current_alias())
        except RunBusy:
            counted["busy"] += 1
        except UniqueKeyTaken:
            counted["taken"] += 1
        except (BatchClosed, RunNotActive, RunNotFound):
            counted["unfit"] += 1
        else:
            counted["done"] += 1
            changed[run.scope_key, run.task_path, run.queue_name] += 1
            page.log_change(request, run, action.log)
    for (scope_key, task, queue), number in changed.items():
        names = {"task": task, "queue": queue}
        record(f"{action.transition.name}_many", scope_key, before=names, after={"changed": number})
    return counted


def report(
    page: BoundedAdminMixin[Any],
    request: HttpRequest,
    action: RunAction,
    *,
    done: int = 0,
    busy: int = 0,
    taken: int = 0,
    unfit: int = 0,
    held: int = 0,
) -> None:
    """Tell the user how many runs were changed, and why others were not."""
    if done:
        page.message_user(request, _with_number(action.done, done), messages.SUCCESS)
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
    if held:
        text = ngettext(
            "%d run was left alone: its task is paused.",
            "%d runs were left alone: their task is paused.",
            held,
        )
        page.message_user(request, text % held, messages.WARNING)
    if unfit:
        text = ngettext(
            "%d run was left alone: its state does not allow it.",
            "%d runs were left alone: their state does not allow it.",
            unfit,
        )
        page.message_user(request, text % unfit, messages.WARNING)


def _with_number(text: Promise, number: int) -> str:
    """Format a plural message with its number, using the reader's thousands separator."""
    return str(text % number).replace(str(number), number_format(number, force_grouping=True), 1)


# All runs that match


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
        return _refuse(page, request, _("These filters are not valid. Nothing was changed."))
    if not filters.conditions():
        text = _("Choose a filter first: all runs cannot be changed at once. Nothing was changed.")
        return _refuse(page, request, text)
    if _names_hidden_tenant(page, request, filters):
        return _refuse(page, request, _("You can see no run of this tenant. Nothing was changed."))

    filters = filters.searching(visible, in_payload=page.has_payload_permission(request))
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
        "neighbours": _neighbours(page, request, action, matching),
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


def _refuse(page: BoundedAdminMixin[Run], request: HttpRequest, text: str) -> HttpResponse:
    page.message_user(request, text, messages.ERROR)
    return HttpResponseRedirect(page.url("changelist"))
