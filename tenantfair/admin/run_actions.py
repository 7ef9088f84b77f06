"""The actions that cancel and retry runs: their confirmation page and their writes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from django.contrib import messages
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils.formats import number_format
from django.utils.functional import Promise
from django.utils.translation import gettext, ngettext, ngettext_lazy
from django.utils.translation import gettext_lazy as _

from tenantfair import runs
from tenantfair.admin.markup import code, state_badge
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import scope_label
from tenantfair.admin.shown import shown_database
from tenantfair.exceptions import RunBusy, RunNotActive, RunNotFound, UniqueKeyTaken
from tenantfair.models import Run
from tenantfair.runs import states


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
    title=_("Cancel runs"),
    tool=_("Cancel this run"),
    bulk_title=_("Cancel all matching"),
    question=ngettext_lazy("%d run will be cancelled.", "%d runs will be cancelled."),
    explanation=_(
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
    title=_("Retry runs"),
    tool=_("Retry this run"),
    bulk_title=_("Retry all matching"),
    question=ngettext_lazy("%d run will be queued again.", "%d runs will be queued again."),
    explanation=_("A retried run is due at once, and its attempts and retries are counted from zero."),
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
        columns=[gettext("run"), gettext("state"), gettext("tenant"), gettext("task")],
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
            action.operation(run.run_id, using=shown_database())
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
