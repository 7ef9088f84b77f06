"""The admin for runs, which can be viewed, cancelled and retried, but not edited."""

from __future__ import annotations

from functools import partial
from typing import Any, ClassVar, Final

from django.contrib import admin
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.db.models import Func, QuerySet, TextField
from django.db.models.functions import Cast, Left, Length
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern, path
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin import run_bulk, run_errors, run_filters, run_list, run_sidebar
from tenantfair.admin.access import Access
from tenantfair.admin.markup import (
    LONGEST_TEXT,
)
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import quoted_id, to_scope_key
from tenantfair.admin.run_actions import ACTIONS, CANCEL, RETRY, act, derived
from tenantfair.admin.run_changelist import RunChangeList
from tenantfair.admin.run_columns import RunColumns
from tenantfair.admin.standalone import batched_view
from tenantfair.admin.theme import STYLE_SHEETS, ThemedModelAdmin
from tenantfair.models import Partition, Run
from tenantfair.runs import STATE_EXPRESSION

PAYLOAD: Final = ("args", "kwargs", "state", "result", "pending_signals")
# Loaded for one run at a time. The token is a holder's key and is never read here.
UNLISTED: Final = (*PAYLOAD, "errors", "worker_ids", "claim_token")


class RunAdminMixin(RunColumns, BoundedAdminMixin[Run]):
    """Runs to read, with actions under `cancel_run` and `retry_run`, and payloads under `view_payload`."""

    list_display = ("short_id", "state_since", "scope", "short_task", "last_error", "failed_attempts")
    list_display_links = ("short_id",)
    list_filter = run_sidebar.FILTERS
    list_parameters = run_filters.PARAMETERS | {run_sidebar.OLDER}
    ordering = ("-id",)
    list_per_page = 50
    search_fields = ("run_id",)
    search_help_text = gettext_lazy("A run id, or its last eight digits.")
    actions = ("cancel_runs", "retry_runs")
    change_list_template = "tenantfair/admin/run_list.html"
    change_form_template = "tenantfair/admin/run_form.html"

    class Media:
        css: ClassVar = {"all": [*STYLE_SHEETS, "tenantfair/runs.css"]}

    # Permissions

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: Run | None = None) -> bool:
        return False

    def has_cancel_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.cancel_run"))

    def has_retry_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.retry_run"))

    def has_payload_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.view_payload"))

    # Rows

    def get_queryset(self, request: HttpRequest) -> QuerySet[Run]:
        return super().get_queryset(request).annotate(derived=STATE_EXPRESSION).defer(*UNLISTED)

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[RunChangeList]:
        return RunChangeList

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[Run], search_term: str
    ) -> tuple[QuerySet[Run], bool]:
        return (run_list.search(queryset, search_term) if search_term else queryset), False

    def is_search(self, request: HttpRequest) -> bool:
        return super().is_search(request) or bool(request.GET.get(run_filters.SCOPE))

    def finds(self, request: HttpRequest) -> bool:
        """Return whether this database has the run that is searched for, or else the tenant of the filter."""
        if super().is_search(request):
            return super().finds(request)
        scope_key = to_scope_key(request.GET[run_filters.SCOPE])
        return Access(self.admin_site, request).tenants.filter(pk=scope_key).exists()

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Run:
        found = super().get_object(request, object_id, from_field)
        # The database cuts the payloads, so that only what the page shows is sent.
        excerpts: dict[str, Func] = {}
        for field in self._payload(request):
            text = Cast(field, TextField())
            excerpts |= {f"{field}_start": Left(text, LONGEST_TEXT), f"{field}_length": Length(text)}
        row = Run.objects.using(found._state.db).filter(pk=found.pk)
        details = row.values("errors", "worker_ids", **excerpts).first()
        if details is None:
            raise Http404
        tenant_url = self.link_to(
            request, Partition, "tenantfair_partition_change", quoted_id(found.scope_key)
        )
        vars(found).update(details, tenant_url=tenant_url)
        return found

    def _payload(self, request: HttpRequest) -> tuple[str, ...]:
        return PAYLOAD if self.has_payload_permission(request) else ()

    # Pages

    def get_urls(self) -> list[URLPattern]:
        bulk = [
            path(
                f"{action.transition.name}-matching/",
                batched_view(self, partial(run_bulk.view, self, action)),
                name=f"{self.opts.app_label}_{self.opts.model_name}_{action.bulk_view}",
            )
            for action in ACTIONS
        ]
        return [*bulk, *super().get_urls()]

    def get_fieldsets(self, request: HttpRequest, obj: Run | None = None) -> Any:
        errors = "errors_in_full" if self.has_payload_permission(request) else "errors_in_short"
        sections = [
            (
                None,
                {
                    "fields": (
                        "whole_id",
                        "standing",
                        "tenant_link",
                        "task",
                        "last_duration",
                        "queue_name",
                        "priority",
                        "backend",
                    )
                },
            ),
            (
                _("Times"),
                {
                    "fields": (
                        "enqueued_at_shown",
                        "wake_at_shown",
                        "tenant_admitted_at_shown",
                        "claimed_at_shown",
                        "started_at_shown",
                        "last_attempted_at_shown",
                        "finished_at_shown",
                        "updated_at_shown",
                    )
                },
            ),
            (
                _("Attempts"),
                {
                    "fields": (
                        "claim_attempts",
                        "failures",
                        "retry_limit",
                        "claim_abandons",
                        "checkpoint_seq",
                        "poisoned_at_shown",
                        "poison_reason",
                        "workers",
                        errors,
                    )
                },
            ),
        ]
        if payload := self._payload(request):
            # A unique key is made from the arguments, so it needs the same permission.
            key = ("unique_key",) if obj is not None and obj.unique_key else ()
            sections.append((_("Payload"), {"fields": (*key, *(f"{field}_shown" for field in payload))}))
        return sections

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        context = {"checkbox_name": ACTION_CHECKBOX_NAME, "changelist_url": self.list_url(request)}
        return super().change_view(request, object_id, form_url, {**context, **(extra_context or {})})

    def render_change_form(
        self,
        request: HttpRequest,
        context: dict[str, Any],
        add: bool = False,
        change: bool = False,
        form_url: str = "",
        obj: Run | None = None,
    ) -> HttpResponse:
        context["tools"] = [
            (action.name, action.tool)
            for action in ACTIONS
            if action.is_allowed(self, request) and obj is not None and derived(obj) in action.states
        ]
        if obj is not None:
            context["scope_url"] = vars(obj).get("tenant_url")
            context["last_error"] = run_errors.in_full(obj, with_message=self.has_payload_permission(request))
        return super().render_change_form(request, context, add, change, form_url, obj)

    # Actions

    def response_action(
        self, request: HttpRequest, queryset: QuerySet[Run], *where: Any, **location: Any
    ) -> HttpResponse | None:
        """Send Django's "select all" to the action on all runs that match, which has no limit."""
        if action := run_bulk.action_on_all(self, request):
            return HttpResponseRedirect(run_bulk.confirmation_url(self, request, action))
        return super().response_action(request, queryset, *where, **location)

    @admin.action(permissions=["cancel"], description=gettext_lazy("Cancel the chosen runs"))
    def cancel_runs(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        """Ask, then cancel the chosen runs that have not finished."""
        return act(self, request, queryset, CANCEL)

    @admin.action(permissions=["retry"], description=gettext_lazy("Retry the chosen runs"))
    def retry_runs(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        """Ask, then queue the chosen runs again that are poisoned or have failed."""
        return act(self, request, queryset, RETRY)


class RunAdmin(RunAdminMixin, ThemedModelAdmin):
    """The runs on the default admin site."""
