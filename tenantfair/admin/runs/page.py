"""The admin for runs, which can be searched, viewed and acted on, but not edited."""

from __future__ import annotations

from functools import partial
from typing import Any, Final
from uuid import UUID

from django.contrib import admin
from django.contrib.admin.utils import quote
from django.core.exceptions import PermissionDenied
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import frameworks
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import on_others
from tenantfair.admin.base.links import Links, to_scope_key
from tenantfair.admin.base.markup import code, moment, short_id, with_detail
from tenantfair.admin.base.mixins import Gone, batched_path
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.runs.actions import ACTIONS, CANCEL, RETRY, RUN_NOW, RunActionsMixin, listed_state
from tenantfair.admin.runs.arguments import excerpt
from tenantfair.admin.runs.attempts import error_summary
from tenantfair.admin.runs.chosen import act_on_chosen
from tenantfair.admin.runs.details import PAYLOAD, RunDetailsMixin, load_details, sections
from tenantfair.admin.runs.filters import FILTERS, OLDER, PARAMETERS, SCOPE
from tenantfair.admin.runs.listing import RunChangeList, search
from tenantfair.admin.runs.matching import act_on_matching, action_on_all, confirmation_url
from tenantfair.admin.runs.signals import signal_url, signal_view
from tenantfair.core.display import printable
from tenantfair.models import Run
from tenantfair.runs.reading.searching import short_name
from tenantfair.runs.states import STATE_EXPRESSION, WORD_EXPRESSION

# Lists do not load these columns. The claim token authorizes writes to a run, so no page loads it.
UNLISTED: Final = (*PAYLOAD, "errors", "worker_ids", "last_progress", "on_end", "followed_end", "claim_token")


class RunAdminMixin(RunDetailsMixin, RunActionsMixin[Run]):
    """Runs to read, with actions under `cancel_run` and `retry_run`, and payloads under `view_payload`."""

    obeys_limits = False
    list_display = (
        *("short_id", "state_since", "scope", "short_task", "last_error", "failed_attempts"),
        *("arguments", "short_queue"),
    )
    list_display_links = ("short_id",)
    list_filter = FILTERS
    list_parameters = PARAMETERS | {OLDER}
    ordering = ("-id",)
    list_per_page = 50
    search_fields = ("run_id",)
    search_help_text = gettext_lazy(
        "Words from the task, the tenant, the last error or, if you may see them, the arguments. Or a run id,"
        " or its last eight digits."
    )
    search_help_without_tenants = gettext_lazy(
        "Words from the task, the last error or, if you may see them, the arguments. Or a run id, or its last"
        " eight digits."
    )
    actions = ("cancel_runs", "retry_runs", "run_now")
    change_list_template = "tenantfair/admin/run_list.html"

    def get_queryset(self, request: HttpRequest) -> QuerySet[Run]:
        runs = super().get_queryset(request).defer(*UNLISTED)
        return runs.annotate(derived=STATE_EXPRESSION, word=WORD_EXPRESSION)

    def get_list_display(self, request: HttpRequest) -> Any:
        hidden = () if self.has_payload_permission(request) else ("arguments",)
        return [column for column in super().get_list_display(request) if column not in hidden]

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[RunChangeList]:
        return RunChangeList

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[Run], search_term: str
    ) -> tuple[QuerySet[Run], bool]:
        term, in_payload = search_term.strip(), self.has_payload_permission(request)
        return (search(queryset, term, in_payload=in_payload) if term else queryset), False

    def is_search(self, request: HttpRequest) -> bool:
        return super().is_search(request) or bool(request.GET.get(SCOPE))

    def finds(self, request: HttpRequest) -> bool:
        """Return whether this database has the run that is searched for, or else the tenant of the filter."""
        if super().is_search(request):
            return super().finds(request)
        scope_key = to_scope_key(request.GET[SCOPE])
        return Access(self.admin_site, request).tenants.filter(pk=scope_key).exists()

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Run:
        run = super().get_object(request, object_id, from_field)
        links = Links(Access(self.admin_site, request))
        load_details(run, links, with_payload=self.has_payload_permission(request))
        return run

    def get_urls(self) -> list[URLPattern]:
        bulk = [
            batched_path(
                self,
                f"{action.bulk_view.replace('_', '-')}/",
                partial(act_on_matching, self, action),
                action.bulk_view,
            )
            for action in ACTIONS
        ]
        signal = batched_path(self, "<path:object_id>/signal/", partial(signal_view, self), "signal")
        return [*bulk, signal, *super().get_urls()]

    def get_fieldsets(self, request: HttpRequest, obj: Run | None = None) -> Any:
        return sections(obj)

    def change_view(self, request: HttpRequest, object_id: str, *args: Any, **kwargs: Any) -> HttpResponse:
        """Show a run. An address with its run id leads to the one with its primary key."""
        try:
            run_id = UUID(object_id)
        except ValueError:
            return super().change_view(request, object_id, *args, **kwargs)
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied

        def find() -> int | None:
            return self.get_queryset(request).filter(run_id=run_id).values_list("pk", flat=True).first()

        keys = (
            [str(pk)] if (pk := find()) else [f"{pk}@{alias}" for alias, pk in on_others(find).items() if pk]
        )
        if not keys:
            raise Gone
        return HttpResponseRedirect(self.url("change", quote(keys[0])))

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        run = context["original"]
        allowed = (action for action in ACTIONS if action.is_allowed(self, request))
        context |= {
            "title": printable(short_name(run.task_path)),
            "subtitle": None,
            "tools": [(action.name, action.tool) for action in allowed if listed_state(run) in action.states],
            "signal_url": signal_url(self, request, run),
        }
        return super().render_change_form(request, context, *args, **kwargs)

    def response_action(
        self, request: HttpRequest, queryset: QuerySet[Run], *where: Any, **location: Any
    ) -> HttpResponse | None:
        """Send Django's "select all" to the action on all runs that match, which has no limit."""
        if action := action_on_all(self, request):
            return HttpResponseRedirect(confirmation_url(self, request, action))
        return super().response_action(request, queryset, *where, **location)

    @admin.action(permissions=["cancel"], description=gettext_lazy("Cancel the chosen runs"))
    def cancel_runs(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        return act_on_chosen(self, request, queryset, CANCEL)

    @admin.action(permissions=["retry"], description=gettext_lazy("Retry the chosen runs"))
    def retry_runs(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        return act_on_chosen(self, request, queryset, RETRY)

    @admin.action(permissions=["retry"], description=gettext_lazy("Run the chosen runs now"))
    def run_now(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        return act_on_chosen(self, request, queryset, RUN_NOW)

    @admin.display(description=gettext_lazy("run"))
    def short_id(self, obj: Run) -> SafeString:
        return short_id(obj.run_id)

    @admin.display(description=gettext_lazy("state"))
    def state_since(self, obj: Run) -> SafeString:
        if vars(obj)["word"] == "retrying":
            when = format_html(_("due {when}"), when=moment(obj.wake_at))
        elif vars(obj)["word"] == "waiting" or obj.awaits_signal:
            when = format_html(_("enqueued {when}"), when=moment(obj.enqueued_at))
        elif changed := obj.wake_at or obj.finished_at or obj.poisoned_at:
            when = moment(changed)
        else:
            return self.standing(obj)
        return with_detail(self.standing(obj), when)

    @admin.display(description=gettext_lazy("task"))
    def short_task(self, obj: Run) -> SafeString:
        module, _dot, name = frameworks.task_name(obj.task_path).rpartition(".")
        parts = ((part,) for part in printable(module).split("."))
        label = with_detail(code(name), format_html_join(SafeString(".<wbr>"), "{}", parts))
        return format_html('<span title="{}">{}</span>', printable(obj.task_path), label)

    @admin.display(description=gettext_lazy("last error"))
    def last_error(self, obj: Run) -> str:
        return error_summary(obj) or "-"

    @admin.display(description=gettext_lazy("queue"))
    def short_queue(self, obj: Run) -> SafeString:
        return format_html('<span title="{0}">{0}</span>', printable(obj.queue_name))

    @admin.display(description=gettext_lazy("arguments"))
    def arguments(self, obj: Run) -> SafeString | None:
        text = excerpt(obj)
        return format_html('<span title="{}">{}</span>', text, code(text)) if text else None

    @admin.display(description=gettext_lazy("failures"))
    def failed_attempts(self, obj: Run) -> int:
        return obj.failures


class RunAdmin(RunAdminMixin, ThemedModelAdmin):
    """The runs on the default admin site."""
