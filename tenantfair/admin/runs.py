"""The admin for runs, which can be viewed, cancelled and retried, but not edited."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, Final

from django.contrib import admin
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.db.models import Func, QuerySet, TextField
from django.db.models.functions import Cast, Left, Length
from django.http import Http404, HttpRequest, HttpResponse
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin import run_errors, run_filters, run_list, run_sidebar
from tenantfair.admin.markup import (
    LONGEST_TEXT,
    code,
    duration,
    error_list,
    exact_time,
    json_block,
    moment,
    state_badge,
)
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import quoted_id, scope_label
from tenantfair.admin.run_actions import CANCEL, RETRY, act, derived
from tenantfair.admin.run_changelist import RunChangeList
from tenantfair.admin.theme import STYLE_SHEETS, ThemedModelAdmin
from tenantfair.display import printable
from tenantfair.models import Partition, Run
from tenantfair.runs import STATE_EXPRESSION

PAYLOAD: Final = ("args", "kwargs", "state", "result", "pending_signals")
# Loaded for one run at a time. The token is a holder's key and is never read here.
UNLISTED: Final = (*PAYLOAD, "errors", "worker_ids", "claim_token")
EMPTY: Final = "-"


def _excerpt(run: Run, field: str) -> SafeString:
    return json_block(vars(run)[f"{field}_start"], vars(run)[f"{field}_length"])


def _to_the_second(field: str) -> Callable[[Any, Run], str]:
    """Return a method that shows a time of the run with its seconds, which Django's format leaves out."""

    @admin.display(description=getattr(Run, field).field.verbose_name)
    def shown(page: Any, run: Run) -> str:
        when = getattr(run, field)
        return EMPTY if when is None else exact_time(when)

    return shown


class RunAdminMixin(BoundedAdminMixin[Run]):
    """Runs to read, with actions under `cancel_run` and `retry_run`, and payloads under `view_payload`."""

    list_display = (
        "short_id",
        "standing",
        "scope",
        "task",
        "last_error",
        "enqueued",
        "due_or_finished",
        "failed_attempts",
    )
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
        vars(found).update(details)
        return found

    def _payload(self, request: HttpRequest) -> tuple[str, ...]:
        return PAYLOAD if self.has_payload_permission(request) else ()

    # Pages

    def get_fieldsets(self, request: HttpRequest, obj: Run | None = None) -> Any:
        errors = "errors_in_full" if self.has_payload_permission(request) else "errors_in_short"
        sections = [
            (
                None,
                {"fields": ("whole_id", "standing", "scope", "task", "queue_name", "priority", "backend")},
            ),
            (
                _("Times"),
                {
                    "fields": (
                        "enqueued_at_shown",
                        "wake_at_shown",
                        "tenant_admitted_at_shown",
                        "claimed_at_shown",
                        "claimed_by",
                        "started_at_shown",
                        "last_attempted_at_shown",
                        "finished_at_shown",
                        "last_duration",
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
        allowed = [(CANCEL, self.has_cancel_permission(request)), (RETRY, self.has_retry_permission(request))]
        context["tools"] = [
            (action.name, action.tool)
            for action, may in allowed
            if may and obj is not None and derived(obj) in action.states
        ]
        if obj is not None:
            context["scope_url"] = self.link_to(
                request, Partition, "tenantfair_partition_change", quoted_id(obj.scope_key)
            )
        return super().render_change_form(request, context, add, change, form_url, obj)

    # Columns and fields

    enqueued_at_shown = _to_the_second("enqueued_at")
    wake_at_shown = _to_the_second("wake_at")
    tenant_admitted_at_shown = _to_the_second("tenant_admitted_at")
    claimed_at_shown = _to_the_second("claimed_at")
    started_at_shown = _to_the_second("started_at")
    last_attempted_at_shown = _to_the_second("last_attempted_at")
    finished_at_shown = _to_the_second("finished_at")
    updated_at_shown = _to_the_second("updated_at")
    poisoned_at_shown = _to_the_second("poisoned_at")

    @admin.display(description=gettext_lazy("duration of the last attempt"))
    def last_duration(self, obj: Run) -> str:
        if obj.finished_at is None or obj.last_attempted_at is None or obj.status == Run.Status.CANCELLED:
            return EMPTY
        return duration(obj.finished_at - obj.last_attempted_at)

    @admin.display(description=gettext_lazy("run"))
    def short_id(self, obj: Run) -> SafeString:
        end = obj.run_id.hex[-run_filters.SHORT_ID_DIGITS :]
        return format_html('<code class="tenantfair-code" title="{}">…{}</code>', obj.run_id, end)

    @admin.display(description=gettext_lazy("run id"))
    def whole_id(self, obj: Run) -> SafeString:
        return code(obj.run_id)

    @admin.display(description=gettext_lazy("state"))
    def standing(self, obj: Run) -> SafeString:
        badge = state_badge(derived(obj))
        if obj.claimed_by is None:
            return badge
        where = format_html(
            _("on {worker}, started {when}"),
            worker=printable(obj.claimed_by),
            when=moment(obj.last_attempted_at),
        )
        return format_html('{} <span class="tenantfair-detail">{}</span>', badge, where)

    @admin.display(description=gettext_lazy("last error"))
    def last_error(self, obj: Run) -> str:
        return run_errors.summary(obj) or EMPTY

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Run) -> SafeString:
        return format_html('<span class="tenantfair-scope">{}</span>', scope_label(obj.scope_key))

    @admin.display(description=gettext_lazy("task"))
    def task(self, obj: Run) -> SafeString:
        return code(obj.task_path)

    @admin.display(description=gettext_lazy("enqueued"))
    def enqueued(self, obj: Run) -> SafeString:
        return moment(obj.enqueued_at)

    @admin.display(description=gettext_lazy("due or finished"))
    def due_or_finished(self, obj: Run) -> SafeString:
        return moment(obj.wake_at or obj.finished_at)

    @admin.display(description=gettext_lazy("failures"))
    def failed_attempts(self, obj: Run) -> int:
        return obj.failures

    @admin.display(description=gettext_lazy("workers"))
    def workers(self, obj: Run) -> str:
        return printable(", ".join(obj.worker_ids)) or EMPTY

    @admin.display(description=gettext_lazy("errors"))
    def errors_in_full(self, obj: Run) -> str | SafeString:
        return error_list(obj.errors, with_traceback=True) or EMPTY

    @admin.display(description=gettext_lazy("errors"))
    def errors_in_short(self, obj: Run) -> str | SafeString:
        return error_list(obj.errors, with_traceback=False) or EMPTY

    @admin.display(description=gettext_lazy("arguments"))
    def args_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "args")

    @admin.display(description=gettext_lazy("keyword arguments"))
    def kwargs_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "kwargs")

    @admin.display(description=gettext_lazy("saved state"))
    def state_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "state")

    @admin.display(description=gettext_lazy("result"))
    def result_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "result")

    @admin.display(description=gettext_lazy("pending signals"))
    def pending_signals_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "pending_signals")

    # Actions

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
