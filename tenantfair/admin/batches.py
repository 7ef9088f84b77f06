"""The admin for batches, which can be viewed, cancelled and retried. Their later stages are never shown."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from django.contrib import admin, messages
from django.db.models import F, Q, QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils.functional import Promise
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.counts import number
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import Links, runs_query
from tenantfair.admin.base.markup import (
    STATE_LABELS,
    badge,
    code,
    link,
    moment,
    short_id,
    with_detail,
)
from tenantfair.admin.base.mixins import is_confirmed, require_tables
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.runs.actions import CANCEL, RETRY, RUNS_PER_REQUEST, RunAction, RunActionsMixin, report
from tenantfair.admin.runs.filters import SCOPE, STATE, STATE_CHOICES, ScopeFilter, StateFilter, parse_scope
from tenantfair.db.plans import OneOf, index_scans_only
from tenantfair.exceptions import BatchClosed, RunBusy, RunNotFound
from tenantfair.models import Batch, Run
from tenantfair.models.batches import BATCH_STATE
from tenantfair.runs.actions import batches as batch_actions
from tenantfair.runs.actions.bulk import BulkResult, PartialResult
from tenantfair.runs.reading.searching import LATEST
from tenantfair.runs.states import IS_POISONED
from tenantfair.runs.upkeep.expiring import HAS_EXPIRED

_STATES: Final = {
    "open": gettext_lazy("open"),
    **{state: STATE_LABELS[state] for state in ("completed", "failed", "cancelled")},
}
# The lists of its runs that a batch's page links to, besides the one of all.
_MEMBER_STATES: Final = (
    "claimed",
    "due",
    "scheduled",
    "retrying",
    "waiting",
    "poisoned",
    "failed",
    "cancelled",
)


class _Action(NamedTuple):
    """An operation on batches, what it does to their runs, and which batches it can change."""

    name: str
    operation: Callable[..., BulkResult]
    of_runs: RunAction
    fits: Callable[[Batch], bool]
    tool: Promise
    title: Promise
    question: Promise


def _may_retry(batch: Batch) -> bool:
    if vars(batch)["derived"] not in {"open", "failed"}:
        return False
    members = Run.objects.using(current_alias()).filter(batch_id=batch.pk, batch_stage__isnull=False)
    has_expired = batch.cancelled and not batch.allow_failures and members.filter(HAS_EXPIRED).exists()
    return bool(batch.failed or batch.stage_error or has_expired) or members.filter(IS_POISONED).exists()


_CANCEL: Final = _Action(
    name="cancel_batches",
    operation=batch_actions.cancel,
    of_runs=CANCEL,
    fits=lambda batch: batch.finished_at is None,
    tool=gettext_lazy("Cancel this batch"),
    title=gettext_lazy("Cancel batches"),
    question=gettext_lazy(
        "All unfinished runs of these batches will be cancelled, and no later stage starts."
    ),
)
_RETRY: Final = _Action(
    name="retry_batches",
    operation=batch_actions.retry,
    of_runs=RETRY,
    fits=_may_retry,
    tool=gettext_lazy("Retry this batch"),
    title=gettext_lazy("Retry batches"),
    question=gettext_lazy("The failed, poisoned and expired runs of these batches will be queued again."),
)


class _StateFilter(StateFilter):
    def labels(self, changelist: Any) -> dict[str, Any]:
        return dict(_STATES)

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any]) -> QuerySet[Any]:
        state = self.query.get(STATE, "")
        if state not in _STATES:
            return queryset.none() if state else queryset
        return queryset.filter(derived__range=(state, state))


class _ScopeFilter(ScopeFilter):
    def queryset(self, request: HttpRequest, queryset: QuerySet[Any]) -> QuerySet[Any]:
        scope_key = parse_scope(self.query.get(SCOPE, ""))
        return queryset if scope_key is None else queryset.filter(OneOf(F("scope_key"), scope_key))


class BatchAdminMixin(RunActionsMixin[Batch]):
    """Batches to read, with actions under `cancel_run` and `retry_run`.

    Staff who are limited to some tenants see the batches of those tenants.
    """

    list_display = ("short_id", "standing", "scope", "progress", "stage_shown", "enqueued")
    list_filter = (_StateFilter, _ScopeFilter)
    list_parameters = frozenset({STATE, SCOPE})
    list_per_page = 50
    ordering = ("-enqueued_at", "-batch_id")
    fields = ("whole_id", *list_display[1:], "allow_failures", "members")
    search_fields = ("batch_id",)
    search_help_text = gettext_lazy("A batch id, or the last digits of a recent one.")
    search_help_for_names = gettext_lazy("A tenant's name finds its recent batches.")
    actions = ("cancel_batches", "retry_batches")

    def get_queryset(self, request: HttpRequest) -> QuerySet[Batch]:
        batches, access = super().get_queryset(request), Access(self.admin_site, request)
        if access.is_limited:
            batches = batches.filter(scope_key__in=access.tenants_of_unhidden_runs.values("pk"))
        return batches.annotate(derived=BATCH_STATE).defer("stages", "on_failure")

    def get_ordering(self, request: HttpRequest) -> list[Any]:
        # The filters avoid `=`, so these columns stay in the order, which only the filter's own index has.
        filtered = {SCOPE: F("scope_key").desc(), STATE: BATCH_STATE.desc()}
        first = [column for name, column in filtered.items() if request.GET.get(name)]
        return [*first, *super().get_ordering(request)]

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        require_tables()
        with index_scans_only(current_alias()):
            changelist = super().get_changelist_instance(request)
            len(changelist.result_list)  # Fetches the rows now, and not in the template.
        return changelist

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[Batch], search_term: str
    ) -> tuple[QuerySet[Batch], bool]:
        batch_id = self.key_of(search_term)
        if batch_id is None and (term := typed_tenant(search_term)):
            found, end = set(names.search(term)), term.lstrip("….").lower()
            # No index has the batches of several tenants in the list's order, or the ends of the ids.
            latest = queryset.values_list("pk", "scope_key")[:LATEST]
            ids = [pk for pk, scope_key in latest if scope_key in found or (end and pk.hex.endswith(end))]
            return queryset.filter(pk__in=ids), False
        return (queryset.filter(Q(pk=batch_id)) if search_term else queryset), False

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Batch:
        batch = super().get_object(request, object_id, from_field)
        vars(batch)["links"] = Links(Access(self.admin_site, request))
        return batch

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        batch, allowed = context["original"], self.get_actions(request)
        offered = [each for each in (_CANCEL, _RETRY) if each.name in allowed and each.fits(batch)]
        context |= {
            "tools": [(each.name, each.tool) for each in offered],
            "scope_url": vars(batch)["links"].tenant_page(batch.scope_key),
        }
        if vars(batch)["derived"] == "failed" and _RETRY not in offered:
            text = _("None of its runs can be retried. Enqueue a new batch instead.")
            context["advice"] = _("You may not retry batches.") if _may_retry(batch) else text
        return super().render_change_form(request, context, *args, **kwargs)

    @admin.action(permissions=["cancel"], description=gettext_lazy("Cancel the chosen batches"))
    def cancel_batches(self, request: HttpRequest, queryset: QuerySet[Batch]) -> HttpResponse | None:
        return self._act(request, list(queryset), _CANCEL)

    @admin.action(permissions=["retry"], description=gettext_lazy("Retry the chosen batches"))
    def retry_batches(self, request: HttpRequest, queryset: QuerySet[Batch]) -> HttpResponse | None:
        return self._act(request, list(queryset), _RETRY)

    def _act(self, request: HttpRequest, chosen: list[Batch], action: _Action) -> HttpResponse | None:
        if is_confirmed(request):
            self._change(request, chosen, action)
            return None
        return self.confirmation(
            request,
            action=action.name,
            title=str(action.title),
            question=action.question,
            explanation=action.of_runs.explanation,
            possible=any(map(action.fits, chosen)),
            columns=[_("batch"), _("state"), _("tenant"), _("progress")],
            rows=[
                {
                    "object_id": batch.pk,
                    "cells": [batch.pk, self.standing(batch), self.scope(batch), self.progress(batch)],
                    "left_alone": not action.fits(batch),
                }
                for batch in chosen
            ],
        )

    def _change(self, request: HttpRequest, chosen: list[Batch], action: _Action) -> None:
        done = busy = cancelled = 0
        is_partial = False
        for batch in filter(action.fits, chosen):
            if is_partial := done >= RUNS_PER_REQUEST:
                break
            try:
                result = action.operation(batch.pk, current_alias(), limit=RUNS_PER_REQUEST - done)
            except RunBusy:
                text = _("The batch %s is being moved, or is held by another session. Try again.")
                self.message_user(request, text % batch.pk, messages.WARNING)
            except (BatchClosed, RunNotFound):
                continue
            else:
                done, busy = done + result.changed, busy + result.locked
                cancelled += action is _CANCEL
                self.log_change(request, batch, action.of_runs.log)
                if is_partial := isinstance(result, PartialResult):
                    break
        report(self, request, action.of_runs, done=done, busy=busy)
        if is_partial:
            text = _("One request cannot change more runs. Repeat the action for the others.")
            self.message_user(request, text, messages.WARNING)
        if cancelled and not done and not busy:
            text = ngettext("%d batch was cancelled.", "%d batches were cancelled.", cancelled)
            self.message_user(request, text % cancelled, messages.SUCCESS)
        elif not done and not busy:
            self.message_user(request, _("No run was changed."), messages.INFO)

    @admin.display(description=gettext_lazy("batch"))
    def short_id(self, obj: Batch) -> SafeString:
        return short_id(obj.batch_id)

    @admin.display(description=gettext_lazy("batch id"))
    def whole_id(self, obj: Batch) -> SafeString:
        return code(obj.batch_id)

    @admin.display(description=gettext_lazy("state"))
    def standing(self, obj: Batch) -> SafeString:
        state = badge(vars(obj)["derived"], _STATES[vars(obj)["derived"]])
        return state if obj.finished_at is None else with_detail(state, moment(obj.finished_at))

    @admin.display(description=gettext_lazy("progress"))
    def progress(self, obj: Batch) -> SafeString:
        done = obj.completed + obj.failed + obj.cancelled
        total = done + obj.unfinished
        counts = {"failed": obj.failed, "cancelled": obj.cancelled}
        words = [
            _("%(done)s of %(total)s ended") % {"done": number(done), "total": number(total)},
            *(f"{number(count)} {_STATES[state]}" for state, count in counts.items() if count),
        ]
        bar = format_html('<progress value="{}" max="{}" aria-hidden="true"></progress>', done, total)
        return with_detail(bar, ", ".join(words))

    @admin.display(description=gettext_lazy("stage"))
    def stage_shown(self, obj: Batch) -> int:
        return obj.stage

    @admin.display(description=gettext_lazy("enqueued"))
    def enqueued(self, obj: Batch) -> SafeString:
        return moment(obj.enqueued_at)

    @admin.display(description=gettext_lazy("runs"))
    def members(self, obj: Batch) -> SafeString:
        links: Links = vars(obj)["links"]
        # With the tenant, a list of one state reads only that tenant's part of the state's index.
        query = runs_query(batch=str(obj.pk), tenant=obj.scope_key)
        lists = [
            (_("All"), links.runs(batch=str(obj.pk))),
            *(
                (STATE_CHOICES[each], links.page(Run, query=f"{query}&{STATE}={each}"))
                for each in _MEMBER_STATES
            ),
        ]
        return format_html_join(" · ", "{}", ((link(label, url),) for label, url in lists if url))


class BatchAdmin(BatchAdminMixin, ThemedModelAdmin):
    """The batches on the default admin site."""
